// Replicated sets of numbers over HTTP, on HashiCorp's Raft library.
//
// Usage: sets OWN-ADDRESS ALL-ADDRESSES...
//
// The leader handles `POST /sets/KEY/NUMBER`. Any server handles `GET /sets/KEY`, once it has applied a command
// that it had the leader commit for that read. `POST /transfer/NUMBER` hands the leadership to a server,
// and `POST /snapshot` compacts the leader's log.
//
// The variable AVOID lists the issues of the library to work around.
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
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb"
)

const timeout = time.Second

func avoids(issue string) bool { return strings.Contains(os.Getenv("AVOID"), issue) }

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
	peers  []raft.Server
	// The last term in which this server has tried to hand over.
	transferTerm atomic.Value
	// Held for writing during a snapshot.
	commits sync.RWMutex
}

func (s *server) leaderURL(path string) (string, error) {
	host, _, err := net.SplitHostPort(string(s.raft.Leader()))
	return "http://" + host + ":8000" + path, err
}

// redirect sends the client to the leader. 503 means that the request certainly had no effect.
func (s *server) redirect(reply http.ResponseWriter, request *http.Request) {
	if url, err := s.leaderURL(request.URL.Path); err == nil {
		http.Redirect(reply, request, url, http.StatusTemporaryRedirect)
	} else {
		http.Error(reply, "no leader", http.StatusServiceUnavailable)
	}
}

// commit replies with the index of a command.
func (s *server) commit(reply http.ResponseWriter, request *http.Request, command string) {
	s.commits.RLock()
	defer s.commits.RUnlock()
	future := s.raft.Apply([]byte(command), timeout)
	switch err := future.Error(); {
	case err == nil:
		fmt.Fprint(reply, future.Index())
	case errors.Is(err, raft.ErrNotLeader):
		s.redirect(reply, request)
	default:
		http.Error(reply, err.Error(), http.StatusInternalServerError)
	}
}

func (s *server) transfer(reply http.ResponseWriter, request *http.Request, number int) {
	if s.raft.State() != raft.Leader {
		s.redirect(reply, request)
		return
	}
	// A second transfer can block for good behind one that has timed out.
	if avoids("696") {
		if term := s.raft.Stats()["term"]; s.transferTerm.Swap(term) == term {
			http.Error(reply, "one transfer per term", http.StatusServiceUnavailable)
			return
		}
	}
	peer := s.peers[number%len(s.peers)]
	if err := s.raft.LeadershipTransferToServer(peer.ID, peer.Address).Error(); err != nil {
		http.Error(reply, err.Error(), http.StatusInternalServerError)
	}
}

func (s *server) snapshot(reply http.ResponseWriter, request *http.Request) {
	if s.raft.State() != raft.Leader {
		s.redirect(reply, request)
		return
	}
	// A server that compacts its log while it has uncommitted entries can lose the entry at which the next
	// leader must match it. It then never catches up, which would look like issue 697.
	s.commits.Lock()
	defer s.commits.Unlock()
	err := s.raft.Barrier(timeout).Error()
	if err == nil {
		err = s.raft.Snapshot().Error()
	}
	if err != nil {
		http.Error(reply, err.Error(), http.StatusInternalServerError)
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
	route, rest, _ := strings.Cut(request.URL.Path[1:], "/")
	if route == "transfer" {
		s.transfer(reply, request, must(strconv.Atoi(rest)))
	} else if route == "snapshot" {
		s.snapshot(reply, request)
	} else if request.Method == http.MethodPost {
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
	// With the default of 10,240 trailing entries, a short run sends no snapshot.
	if !avoids("697") {
		config.TrailingLogs = 1
	}
	store := must(raftboltdb.NewBoltStore("/data/raft.db"))
	snapshots := must(raft.NewFileSnapshotStore("/data", 2, os.Stderr))
	syncDirectory("/data")
	tcp := must(raft.NewTCPTransport(own, nil, 3, timeout, os.Stderr))
	var transport raft.Transport = tcp
	if avoids("695") {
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
	handler := &server{raft: node, sets: state, client: http.Client{Timeout: timeout}, peers: cluster.Servers}
	log.Fatal(http.ListenAndServe(":8000", handler))
}
