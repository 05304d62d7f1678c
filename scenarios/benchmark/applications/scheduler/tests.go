package main

import (
	"encoding/json"
	"fmt"
	"log"
	"math/rand"
	"net/http"
	"os"
	"time"
)

const (
	acceptedPath = "/tmp/accepted"
	patience     = 45 * time.Second
)

// order submits a new schedule, and records it if it is accepted.
func order() error {
	s := schedule{ID: newID(), Start: time.Now().UnixMilli(), Every: 4000, Runs: 3}
	for len(s.Items) < 5 {
		s.Items = append(s.Items, 1+rand.Intn(100))
	}
	if err := call(http.MethodPut, os.Getenv("SCHEDULER")+"/schedules", s, nil); err != nil {
		return err
	}
	file, err := os.OpenFile(acceptedPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	return json.NewEncoder(file).Encode(s)
}

func runLoad() error {
	rand.Seed(time.Now().UnixNano())
	for i := 0; i < 3; i++ {
		if err := order(); err != nil {
			log.Print(err)
		}
		time.Sleep(time.Second)
	}
	return nil
}

func runCheck() error {
	deadline := time.Now().Add(patience)
	for err := order(); err != nil; err = order() {
		if time.Now().After(deadline) {
			return fmt.Errorf("no schedule is accepted: %w", err)
		}
		time.Sleep(2 * time.Second)
	}
	expected, err := expectedTotals()
	if err != nil {
		return err
	}
	// Wait for as long as results keep coming.
	deadline = time.Now().Add(patience)
	for seen := 0; ; time.Sleep(3 * time.Second) {
		var results []result
		err := call(http.MethodGet, os.Getenv("RESULTS")+"/results", nil, &results)
		if err == nil {
			var missing int
			if missing, err = judge(expected, results); err != nil || missing == 0 {
				return err
			}
			err = fmt.Errorf("%d of %d scheduled runs have no result", missing, len(expected))
		}
		if len(results) > seen {
			seen, deadline = len(results), time.Now().Add(patience)
		}
		if time.Now().After(deadline) {
			return err
		}
	}
}

func expectedTotals() (map[runID]int, error) {
	file, err := os.Open(acceptedPath)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	totals := map[runID]int{}
	for accepted := json.NewDecoder(file); accepted.More(); {
		var s schedule
		if err := accepted.Decode(&s); err != nil {
			return nil, err
		}
		for run := int64(0); run < s.Runs; run++ {
			for _, item := range s.Items {
				totals[runID{s.ID, run}] += item
			}
		}
	}
	return totals, nil
}

// judge returns the number of runs without a result, or an error if a result is wrong.
func judge(expected map[runID]int, results []result) (missing int, err error) {
	missing = len(expected)
	seen := map[runID]bool{}
	for _, r := range results {
		if seen[r.runID] {
			return 0, fmt.Errorf("run %d of %s has two results", r.Run, r.Schedule)
		}
		seen[r.runID] = true
		want, accepted := expected[r.runID]
		if !accepted {
			continue
		}
		if r.Total != want {
			return 0, fmt.Errorf("run %d of %s gave %d instead of %d", r.Run, r.Schedule, r.Total, want)
		}
		missing--
	}
	return missing, nil
}
