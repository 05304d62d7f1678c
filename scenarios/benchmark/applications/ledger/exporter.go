package main

import (
	"database/sql"
	"encoding/json"
	"fmt"
	"log"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/lib/pq"
)

// exporter writes new transfers to numbered files, each of which holds one batch.
type exporter struct {
	db      *sql.DB
	dir     string
	batches int
	written map[int64]bool
}

func runExporter() error {
	db, err := openDatabase()
	if err != nil {
		return err
	}
	e := &exporter{db: db, dir: os.Getenv("DATA"), written: map[int64]bool{}}
	go func() {
		keepTrying("read the export", e.resume)
		for range time.Tick(time.Second) {
			if err := e.export(); err != nil {
				log.Print("export: ", err)
			}
		}
	}()
	mux := http.NewServeMux()
	mux.HandleFunc("/export", func(w http.ResponseWriter, r *http.Request) {
		all, _, err := readBatches(e.dir)
		reply(w, all, err)
	})
	return serve(mux)
}

func (e *exporter) resume() error {
	all, batches, err := readBatches(e.dir)
	if err != nil {
		return err
	}
	e.batches = batches
	e.remember(all)
	return syncDirectory(e.dir)
}

func (e *exporter) remember(batch []transfer) {
	for _, t := range batch {
		e.written[t.ID] = true
	}
}

func (e *exporter) export() error {
	pending, err := selectTransfers(e.db, "WHERE NOT exported ORDER BY id LIMIT 500")
	if err != nil || len(pending) == 0 {
		return err
	}
	var ids []int64
	var batch []transfer
	for _, t := range pending {
		ids = append(ids, t.ID)
		if !e.written[t.ID] {
			batch = append(batch, t)
		}
	}
	if len(batch) > 0 {
		if err := writeBatch(e.dir, e.batches+1, batch); err != nil {
			return err
		}
		e.batches++
		e.remember(batch)
	}
	_, err = e.db.Exec("UPDATE transfers SET exported = true WHERE id = ANY($1)", pq.Array(ids))
	return err
}

func writeBatch(dir string, number int, batch []transfer) error {
	path := filepath.Join(dir, fmt.Sprintf("%08d.json", number))
	file, err := os.Create(path + ".tmp")
	if err != nil {
		return err
	}
	defer file.Close()
	if err := json.NewEncoder(file).Encode(batch); err != nil {
		return err
	}
	if err := file.Sync(); err != nil {
		return err
	}
	if err := os.Rename(file.Name(), path); err != nil {
		return err
	}
	return syncDirectory(dir)
}

// readBatches returns all exported transfers, and the number of their files.
func readBatches(dir string) (all []transfer, batches int, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, 0, err
	}
	for _, entry := range entries {
		if !strings.HasSuffix(entry.Name(), ".json") {
			continue
		}
		var batch []transfer
		data, err := os.ReadFile(filepath.Join(dir, entry.Name()))
		if err == nil {
			err = json.Unmarshal(data, &batch)
		}
		if err != nil {
			return nil, 0, fmt.Errorf("%s: %w", entry.Name(), err)
		}
		all = append(all, batch...)
		batches++
	}
	return all, batches, nil
}

func syncDirectory(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}
