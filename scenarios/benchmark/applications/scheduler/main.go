// A scheduler of recurring jobs.
//
// Each replica accepts schedules and stores them in Redis. The one that holds the lease runs the jobs that
// are due, and hands their results to a service that keeps them. A run may be late, but none is left out.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// schedule orders a job that adds up its items. Times are in milliseconds.
type schedule struct {
	ID    string `json:"id"`
	Start int64  `json:"start"`
	Every int64  `json:"every"`
	Runs  int64  `json:"runs"`
	Items []int  `json:"items"`
}

// runID names one run of a schedule. Runs count from 0.
type runID struct {
	Schedule string `json:"schedule"`
	Run      int64  `json:"run"`
}

type result struct {
	runID
	Total int `json:"total"`
}

func main() {
	log.SetFlags(0)
	commands := map[string]func() error{
		"scheduler": runScheduler, "results": runResults, "load": runLoad, "check": runCheck,
	}
	if len(os.Args) != 2 || commands[os.Args[1]] == nil {
		log.Fatal("usage: app scheduler|results|load|check")
	}
	if err := commands[os.Args[1]](); err != nil {
		log.Fatal(err)
	}
}

func untilStopped() (context.Context, context.CancelFunc) {
	return signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
}

// serve answers requests until the context ends, and then finishes those in progress.
func serve(ctx context.Context, mux *http.ServeMux) error {
	mux.HandleFunc("/health", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Addr: ":8080", Handler: mux, ReadTimeout: 30 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}
	grace, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := server.Shutdown(grace); err != nil {
		log.Print("shutdown: ", err)
	}
	return nil
}

// reply sends the value as JSON, or asks the client to try again if there was an error.
func reply(w http.ResponseWriter, value any, err error) {
	if err != nil {
		log.Print(err)
		http.Error(w, "try again later", http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(value)
}

var client = &http.Client{Timeout: 3 * time.Second}

// call makes one request. It sends and receives JSON, unless the value or the answer is nil.
func call(method, url string, value, answer any) error {
	var body bytes.Buffer
	if value != nil {
		if err := json.NewEncoder(&body).Encode(value); err != nil {
			return err
		}
	}
	request, err := http.NewRequest(method, url, &body)
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %s", method, url, response.Status)
	}
	data, err := io.ReadAll(response.Body)
	if err != nil || answer == nil {
		return err
	}
	return json.Unmarshal(data, answer)
}

// sleep waits for the duration, and returns false if the context ends first.
func sleep(ctx context.Context, duration time.Duration) bool {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// keepTrying repeats a step of the start until it succeeds.
func keepTrying(what string, step func() error) {
	for err := step(); err != nil; err = step() {
		log.Printf("%s: %v", what, err)
		time.Sleep(time.Second)
	}
}

func newID() string {
	var id [12]byte
	if _, err := rand.Read(id[:]); err != nil {
		panic(fmt.Errorf("no random numbers: %w", err))
	}
	return hex.EncodeToString(id[:])
}
