package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"
)

const (
	leaseTime  = 4 * time.Second
	renewEvery = time.Second
	pollEvery  = 500 * time.Millisecond
	itemTime   = 60 * time.Millisecond
)

// Redis holds the string "lease", the hashes "schedules" and "next" (each schedule's next run), and the
// sorted set "due" (the time of that run).
var (
	holdLease = redis.NewScript(0, `
		if (redis.call('GET', 'lease') or ARGV[1]) ~= ARGV[1] then return 0 end
		redis.call('SET', 'lease', ARGV[1], 'PX', ARGV[2])
		return 1`)
	releaseLease = redis.NewScript(0, `
		if redis.call('GET', 'lease') == ARGV[1] then redis.call('DEL', 'lease') end`)
	addSchedule = redis.NewScript(0, `
		redis.call('HSET', 'schedules', ARGV[1], ARGV[2])
		if redis.call('HSETNX', 'next', ARGV[1], 0) == 1 then
			redis.call('ZADD', 'due', ARGV[3], ARGV[1])
		end`)
	listDue = redis.NewScript(0, `
		local due = {}
		for _, id in ipairs(redis.call('ZRANGEBYSCORE', 'due', 0, ARGV[1], 'LIMIT', 0, 32)) do
			due[#due + 1] = redis.call('HGET', 'schedules', id)
			due[#due + 1] = redis.call('HGET', 'next', id)
		end
		return due`)
	advance = redis.NewScript(0, `
		local owner, id, run, time, finished = unpack(ARGV)
		if redis.call('GET', 'lease') ~= owner then return end
		if tonumber(redis.call('HGET', 'next', id)) >= tonumber(run) then return end
		redis.call('HSET', 'next', id, run)
		if finished == '1' then redis.call('ZREM', 'due', id) else redis.call('ZADD', 'due', time, id) end`)
)

type replica struct {
	id   string
	pool *redis.Pool
}

func dialRedis() (redis.Conn, error) {
	const timeout = 2 * time.Second
	return redis.Dial("tcp", os.Getenv("REDIS"),
		redis.DialConnectTimeout(timeout), redis.DialReadTimeout(timeout), redis.DialWriteTimeout(timeout))
}

func runScheduler() error {
	r := &replica{id: newID(), pool: &redis.Pool{Dial: dialRedis, MaxIdle: 3, IdleTimeout: time.Minute}}
	ctx, stop := untilStopped()
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.campaign(ctx)
	}()
	mux := http.NewServeMux()
	mux.HandleFunc("/schedules", r.putSchedule)
	err := serve(ctx, mux)
	stop()
	<-done
	return err
}

func (r *replica) eval(script *redis.Script, args ...any) (any, error) {
	conn := r.pool.Get()
	defer conn.Close()
	return script.Do(conn, args...)
}

func (r *replica) putSchedule(w http.ResponseWriter, request *http.Request) {
	var s schedule
	err := json.NewDecoder(request.Body).Decode(&s)
	if request.Method != http.MethodPut || err != nil || s.ID == "" || s.Every < 1 || s.Runs < 1 {
		http.Error(w, "put a schedule", http.StatusBadRequest)
		return
	}
	data, _ := json.Marshal(s)
	_, err = r.eval(addSchedule, s.ID, data, s.Start)
	reply(w, s, err)
}

// hold takes or renews the lease, and returns false if another replica has it.
func (r *replica) hold() (bool, error) {
	held, err := redis.Bool(r.eval(holdLease, r.id, leaseTime.Milliseconds()))
	if err != nil {
		log.Print("lease: ", err)
	}
	return held, err
}

// campaign leads whenever this replica can get the lease.
func (r *replica) campaign(ctx context.Context) {
	for ctx.Err() == nil {
		if held, _ := r.hold(); held {
			term, resign := context.WithCancel(ctx)
			go r.renew(term, resign)
			r.lead(term)
		}
		sleep(ctx, renewEvery)
	}
}

// renew keeps the lease during a term, and ends the term if the lease is lost or may have expired.
func (r *replica) renew(term context.Context, resign context.CancelFunc) {
	defer resign()
	for renewed := time.Now(); sleep(term, renewEvery); {
		asked := time.Now()
		if held, err := r.hold(); held {
			renewed = asked
		} else if err == nil || time.Since(renewed) > leaseTime-renewEvery {
			return
		}
	}
}

func (r *replica) lead(term context.Context) {
	log.Print("leading")
	for sleep(term, pollEvery) {
		if err := r.runDue(term); err != nil {
			log.Print("list the due jobs: ", err)
		}
	}
	log.Print("no longer leading")
	if _, err := r.eval(releaseLease, r.id); err != nil {
		log.Print("release the lease: ", err)
	}
}

func (r *replica) runDue(ctx context.Context) error {
	due, err := redis.Values(r.eval(listDue, time.Now().UnixMilli()))
	if err != nil || len(due) == 0 {
		return err
	}
	log.Printf("running %d jobs", len(due)/2)
	var jobs sync.WaitGroup
	defer jobs.Wait()
	for len(due) > 0 {
		var data []byte
		var run int64
		var s schedule
		if due, err = redis.Scan(due, &data, &run); err != nil {
			return err
		}
		if err := json.Unmarshal(data, &s); err != nil {
			return err
		}
		jobs.Add(1)
		go func() {
			defer jobs.Done()
			if err := r.runJob(ctx, s, run); err != nil {
				log.Printf("run %d of %s: %v", run, s.ID, err)
			}
		}()
	}
	return nil
}

// runJob does one run of a schedule. If it fails, the run stays due.
func (r *replica) runJob(ctx context.Context, s schedule, run int64) error {
	total, err := addUp(ctx, s.Items)
	if err != nil {
		return err
	}
	err = call(http.MethodPost, os.Getenv("RESULTS")+"/results", result{runID{s.ID, run}, total}, nil)
	if err != nil {
		return err
	}
	next := run + 1
	_, err = r.eval(advance, r.id, s.ID, next, s.Start+next*s.Every, next >= s.Runs)
	return err
}

// addUp is the job. Its pauses stand for the work on each item.
func addUp(ctx context.Context, items []int) (int, error) {
	total := 0
	for _, item := range items {
		if !sleep(ctx, itemTime) {
			return 0, ctx.Err()
		}
		total += item
	}
	return total, nil
}
