package main

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"sync"
)

// store keeps the first result of each run, in a file with one line for each.
type store struct {
	mutex   sync.Mutex
	file    *os.File
	size    int64 // of the complete lines; the next write replaces whatever follows them
	results []result
	known   map[runID]bool
}

func runResults() error {
	var s *store
	keepTrying("open the results", func() (err error) {
		s, err = openStore(os.Getenv("DATA"))
		return err
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/results", func(w http.ResponseWriter, request *http.Request) {
		var r result
		if request.Method == http.MethodGet {
			reply(w, s.all(), nil)
		} else if err := json.NewDecoder(request.Body).Decode(&r); err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
		} else {
			reply(w, r.runID, s.add(r))
		}
	})
	ctx, stop := untilStopped()
	defer stop()
	return serve(ctx, mux)
}

func openStore(path string) (_ *store, err error) {
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	file, err := os.OpenFile(filepath.Join(path, "results"), os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			file.Close()
		}
	}()
	data, err := io.ReadAll(file)
	if err != nil {
		return nil, err
	}
	s := &store{file: file, known: map[runID]bool{}}
	for {
		var r result
		line, _, complete := bytes.Cut(data[s.size:], []byte("\n"))
		if !complete || json.Unmarshal(line, &r) != nil {
			break
		}
		s.remember(r, len(line)+1)
	}
	if err := file.Sync(); err != nil {
		return nil, err
	}
	return s, dir.Sync()
}

func (s *store) remember(r result, size int) {
	s.size += int64(size)
	s.results = append(s.results, r)
	s.known[r.runID] = true
}

func (s *store) add(r result) error {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	if s.known[r.runID] {
		return nil
	}
	line, _ := json.Marshal(r)
	size, err := s.file.WriteAt(append(line, '\n'), s.size)
	if err != nil {
		return err
	}
	if err := s.file.Sync(); err != nil {
		return err
	}
	s.remember(r, size)
	return nil
}

func (s *store) all() []result {
	s.mutex.Lock()
	defer s.mutex.Unlock()
	return s.results
}
