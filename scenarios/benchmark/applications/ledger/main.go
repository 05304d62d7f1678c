// A ledger of transfers between accounts.
//
// Clients call the gateway, which forwards their requests to the API. The API books transfers in
// PostgreSQL, and the exporter copies each booked transfer once to files for the accountants.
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

const (
	accounts       = 8
	openingBalance = 1_000_000
)

type transfer struct {
	ID        int64  `json:"id,omitempty"`
	Reference string `json:"reference"`
	Source    int    `json:"source"`
	Target    int    `json:"target"`
	Amount    int64  `json:"amount"`
}

type books struct {
	Balances  map[int]int64 `json:"balances"`
	Transfers []transfer    `json:"transfers"`
}

func main() {
	log.SetFlags(0)
	commands := map[string]func() error{
		"api": runAPI, "gateway": runGateway, "exporter": runExporter,
		"load": runLoad, "check": runCheck,
	}
	if len(os.Args) != 2 || commands[os.Args[1]] == nil {
		log.Fatal("usage: app api|gateway|exporter|load|check")
	}
	if err := commands[os.Args[1]](); err != nil {
		log.Fatal(err)
	}
}

// serve answers requests until the process is told to stop, and then finishes those in progress.
func serve(mux *http.ServeMux) error {
	mux.HandleFunc("/health", func(http.ResponseWriter, *http.Request) {})
	server := &http.Server{Addr: ":8080", Handler: mux, ReadTimeout: 30 * time.Second}
	stopping, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer cancel()
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-stopping.Done():
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	if err := server.Shutdown(ctx); err != nil {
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

// send makes one request, and returns the status and the whole body of its reply.
func send(client *http.Client, method, url string, header http.Header, body []byte) (int, []byte, error) {
	request, err := http.NewRequest(method, url, bytes.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	if header != nil {
		request.Header = header
	}
	response, err := client.Do(request)
	if err != nil {
		return 0, nil, err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	return response.StatusCode, data, err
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
