package main

import (
	"io"
	"log"
	"net/http"
	"os"
	"time"
)

const attempts = 3

var upstream = &http.Client{Timeout: 2 * time.Second}

func runGateway() error {
	mux := http.NewServeMux()
	mux.HandleFunc("/", forward)
	return serve(mux)
}

// forward passes a request to the API, and repeats it if the API is unavailable.
func forward(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, 4096))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	url := os.Getenv("API") + r.URL.Path
	header := upstreamHeader(r)
	for attempt := 1; attempt <= attempts && r.Context().Err() == nil; attempt++ {
		status, answer, err := send(upstream, r.Method, url, header, body)
		if err == nil && status < 500 && status != http.StatusTooManyRequests {
			w.WriteHeader(status)
			w.Write(answer)
			return
		}
		log.Printf("attempt %d: status %d, error %v", attempt, status, err)
		time.Sleep(time.Duration(attempt) * 100 * time.Millisecond)
	}
	http.Error(w, "the outcome is unknown", http.StatusBadGateway)
}

// upstreamHeader returns the header for the API, which requires a key that clients may leave out.
func upstreamHeader(r *http.Request) http.Header {
	key := r.Header.Get("Idempotency-Key")
	if key == "" {
		key = newID()
	}
	return http.Header{"Content-Type": {"application/json"}, "Idempotency-Key": {key}}
}
