// Replicated sets of numbers over HTTP, on HashiCorp's Raft library.
//
// Usage: sets OWN-ADDRESS ALL-ADDRESSES...
//
// The leader handles `POST /sets/KEY/NUMBER`. Any server handles `GET /sets/KEY`, once it has applied a command
// that it had the leader commit for that read.
package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const timeout = time.Second

// sets is the state machine. A command is `KEY/NUMBER`, or empty for a read.
type sets struct {
	lock    sync.Mutex
	Members map[string][]json.Number
	Index   uint64
}

func (s *sets) Apply(entry *raft.Log) any {
	s.lock.Lock()
	defer s.lock.Unlock()
	if key, number, ok := strings.Cut(string(entry.Data), "/"); ok {
		s.Members[key] = append(s.Members[key], json.Number(number))
	}
	s.Index = entry.Index
	return nil
}

func (s *sets) Snapshot() (raft.FSMSnapshot, error) {
	s.lock.Lock()
	defer s.lock.Unlock()
	state, err := json.Marshal(s)
	return snapshot(state), err
}

func (s *sets) Restore(source io.ReadCloser) error {
	s.lock.Lock()
	defer s.lock.Unlock()
	s.Members = map[string][]json.Number{}
	return json.NewDecoder(source).Decode(s)
}

// read returns a set if the entry at index has been applied.
func (s *sets) read(key string, index uint64) ([]json.Number, bool) {
	s.lock.Lock()
	defer s.lock.Unlock()
	return append([]json.Number{}, s.Members[key]...), s.Index >= index
}

type snapshot []byte

func (state snapshot) Persist(sink raft.SnapshotSink) error {
	if _, err := sink.Write(state); err != nil {
		return err
	}
	return sink.Close()
}

func (snapshot) Release() {}

// serialTransport leaves heartbeats to Raft's main loop, instead of handling them on the connection's goroutine.
type serialTransport struct{ *raft.NetworkTransport }

func (serialTransport) SetHeartbeatHandler(func(raft.RPC)) {}

type server struct {
	raft   *raft.Raft
	sets   *sets
	client http.Client
}

func (s *server) leaderURL(path string) (string, error) {
	host, _, err := net.SplitHostPort(string(s.raft.Leader()))
	return "http://" + host + ":8000" + path, err
}

// commit replies with the index of a command. 503 means that it certainly had no effect.
func (s *server) commit(reply http.ResponseWriter, request *http.Request, command string) {
	future := s.raft.Apply([]byte(command), timeout)
	switch err := future.Error(); {
	case err == nil:
		fmt.Fprint(reply, future.Index())
	case !errors.Is(err, raft.ErrNotLeader):
		http.Error(reply, err.Error(), http.StatusInternalServerError)
	default:
		if url, err := s.leaderURL(request.URL.Path); err == nil {
			http.Redirect(reply, request, url, http.StatusTemporaryRedirect)
		} else {
			http.Error(reply, "no leader", http.StatusServiceUnavailable)
		}
	}
}

func (s *server) read(key string) ([]json.Number, error) {
	url, err := s.leaderURL("/sets/")
	if err != nil {
		return nil, errors.New("no leader")
	}
	response, err := s.client.Post(url, "", nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return nil, err
	}
	index, err := strconv.ParseUint(string(body), 10, 64)
	if err != nil {
		return nil, errors.New(string(body))
	}
	for deadline := time.Now().Add(timeout); time.Now().Before(deadline); time.Sleep(20 * time.Millisecond) {
		if members, ok := s.sets.read(key, index); ok {
			return members, nil
		}
	}
	return nil, errors.New("this server lags")
}

func (s *server) ServeHTTP(reply http.ResponseWriter, request *http.Request) {
	rest := strings.TrimPrefix(request.URL.Path, "/sets/")
	if request.Method == http.MethodPost {
		s.commit(reply, request, rest)
	} else if members, err := s.read(rest); err != nil {
		http.Error(reply, err.Error(), http.StatusServiceUnavailable)
	} else if err := json.NewEncoder(reply).Encode(members); err != nil {
		log.Print(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// syncDirectory makes the name of a new file durable, which Bolt does not.
func syncDirectory(path string) {
	if err := must(os.Open(path)).Sync(); err != nil {
		log.Fatal(err)
	}
}

func main() {
	own := os.Args[1]
	config := raft.DefaultConfig()
	config.LocalID, config.LogLevel = raft.ServerID(own), "INFO"
	config.HeartbeatTimeout, config.ElectionTimeout = 300*time.Millisecond, 300*time.Millisecond
	config.LeaderLeaseTimeout = 150 * time.Millisecond
	store := must(raftboltdb.NewBoltStore("/data/raft.db"))
	snapshots := must(raft.NewFileSnapshotStore("/data", 2, os.Stderr))
	syncDirectory("/data")
	tcp := must(raft.NewTCPTransport(own, nil, 3, timeout, os.Stderr))
	var transport raft.Transport = tcp
	if os.Getenv("HEARTBEATS") == "serial" {
		transport = serialTransport{tcp}
	}
	var cluster raft.Configuration
	for _, peer := range strings.Fields(strings.Join(os.Args[2:], " ")) {
		cluster.Servers = append(cluster.Servers, raft.Server{ID: raft.ServerID(peer), Address: raft.ServerAddress(peer)})
	}
	err := raft.BootstrapCluster(config, store, store, snapshots, transport, cluster)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		log.Fatal(err)
	}
	state := &sets{Members: map[string][]json.Number{}}
	node := must(raft.NewRaft(config, state, store, store, snapshots, transport))
	log.Fatal(http.ListenAndServe(":8000", &server{node, state, http.Client{Timeout: timeout}}))
}
