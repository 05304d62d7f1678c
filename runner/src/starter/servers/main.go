// A key-value server that keeps its data in a log: `PUT /KEY` writes a number, and `GET /KEY` reads it.
package main

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"sync"
)

type store struct {
	sync.Mutex
	values map[string]string
	log    *os.File
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// open replays the log, and cuts off what a crash has left incomplete.
func open(path string) *store {
	log, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o644)
	must(err)
	data, err := io.ReadAll(log)
	must(err)
	s, length := &store{values: map[string]string{}, log: log}, 0
	record := regexp.MustCompile(`^(/\w+) (\d+)\n`)
	for found := record.FindSubmatch(data); found != nil; found = record.FindSubmatch(data[length:]) {
		s.values[string(found[1])] = string(found[2])
		length += len(found[0])
	}
	must(log.Truncate(int64(length)))
	must(log.Sync())
	return s
}

func (s *store) write(key, value string) {
	_, err := fmt.Fprintf(s.log, "%s %s\n", key, value)
	must(err)
	// BUG: the write is only in the page cache.
	s.values[key] = value
}

func (s *store) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	s.Lock()
	defer s.Unlock()
	if request.Method == http.MethodPut {
		s.write(request.URL.Path, string(body))
	} else if value, exists := s.values[request.URL.Path]; exists {
		fmt.Fprint(response, value)
	} else {
		http.NotFound(response, request)
	}
}

func main() {
	must(http.ListenAndServe(":8080", open("/data/log")))
}
