package main

import (
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand"
	"net/http"
	"os"
	"time"
)

const receiptsPath = "/tmp/receipts"

var client = &http.Client{Timeout: 3 * time.Second}

func call(method, url string, body []byte, answer any) error {
	status, data, err := send(client, method, url, nil, body)
	if err != nil {
		return err
	}
	if status != http.StatusOK {
		return fmt.Errorf("%s %s: status %d", method, url, status)
	}
	return json.Unmarshal(data, answer)
}

// pay orders a new transfer once, and keeps its receipt.
func pay(source int) error {
	t := transfer{Reference: newID(), Source: source, Target: source ^ 1, Amount: 1 + rand.Int63n(100)}
	order, _ := json.Marshal(t)
	var receipt transfer
	if err := call(http.MethodPost, os.Getenv("GATEWAY")+"/transfers", order, &receipt); err != nil {
		return err
	}
	t.ID = receipt.ID
	file, err := os.OpenFile(receiptsPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o644)
	if err != nil {
		return err
	}
	defer file.Close()
	return json.NewEncoder(file).Encode(t)
}

func runLoad() error {
	rand.Seed(time.Now().UnixNano())
	for i := 0; i < accounts; i++ {
		if err := pay(2*i%accounts + rand.Intn(2)); err != nil {
			log.Print(err)
		}
		time.Sleep(300 * time.Millisecond)
	}
	return nil
}

// eventually repeats an attempt until it succeeds, for up to 45 seconds.
func eventually(attempt func() error) error {
	deadline := time.Now().Add(45 * time.Second)
	for {
		err := attempt()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		time.Sleep(2 * time.Second)
	}
}

func runCheck() error {
	if err := eventually(func() error { return pay(0) }); err != nil {
		return fmt.Errorf("the ledger accepts no transfer: %w", err)
	}
	var b books
	readBooks := func() error {
		b = books{}
		return call(http.MethodGet, os.Getenv("GATEWAY")+"/books", nil, &b)
	}
	if err := eventually(readBooks); err != nil {
		return fmt.Errorf("the books are unavailable: %w", err)
	}
	if err := checkBooks(b); err != nil {
		return err
	}
	return eventually(func() error {
		var exported []transfer
		if err := call(http.MethodGet, os.Getenv("EXPORTER")+"/export", nil, &exported); err != nil {
			return fmt.Errorf("the export is unavailable: %w", err)
		}
		if err := readBooks(); err != nil {
			return err
		}
		return checkExport(b.Transfers, exported)
	})
}

func checkBooks(b books) error {
	booked := map[string]transfer{}
	moved := map[int]int64{}
	for _, t := range b.Transfers {
		if first, twice := booked[t.Reference]; twice {
			return fmt.Errorf("one order was booked twice: %+v and %+v", first, t)
		}
		booked[t.Reference] = t
		moved[t.Source] -= t.Amount
		moved[t.Target] += t.Amount
	}
	for account := 0; account < accounts; account++ {
		if got, want := b.Balances[account], openingBalance+moved[account]; got != want {
			return fmt.Errorf("account %d has %d, but its transfers give %d", account, got, want)
		}
	}
	file, err := os.Open(receiptsPath)
	if err != nil {
		return err
	}
	defer file.Close()
	for receipts := json.NewDecoder(file); ; {
		var t transfer
		if err := receipts.Decode(&t); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if booked[t.Reference] != t {
			return fmt.Errorf("an acknowledged transfer is not in the books: %+v", t)
		}
	}
}

func checkExport(booked, exported []transfer) error {
	copies := map[transfer]int{}
	for _, t := range exported {
		copies[t]++
	}
	for _, t := range booked {
		if copies[t] != 1 {
			return fmt.Errorf("the export has %d copies of %+v", copies[t], t)
		}
	}
	if len(exported) != len(booked) {
		return fmt.Errorf("%d transfers were exported, but %d booked", len(exported), len(booked))
	}
	return nil
}
