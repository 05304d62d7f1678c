package main

import (
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"

	"github.com/lib/pq"
)

var schema = fmt.Sprintf(`
CREATE TABLE IF NOT EXISTS accounts (id int PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));
CREATE TABLE IF NOT EXISTS transfers (
	id bigserial PRIMARY KEY,
	key text NOT NULL UNIQUE,
	reference text NOT NULL,
	source int NOT NULL REFERENCES accounts,
	target int NOT NULL REFERENCES accounts CHECK (target <> source),
	amount bigint NOT NULL CHECK (amount > 0),
	exported boolean NOT NULL DEFAULT false
);
INSERT INTO accounts SELECT generate_series(0, %d), %d ON CONFLICT DO NOTHING`, accounts-1, openingBalance)

func runAPI() error {
	db, err := openDatabase()
	if err != nil {
		return err
	}
	keepTrying("create the tables", func() error {
		_, err := db.Exec(schema)
		return err
	})
	mux := http.NewServeMux()
	mux.HandleFunc("/transfers", func(w http.ResponseWriter, r *http.Request) {
		var t transfer
		key := r.Header.Get("Idempotency-Key")
		if r.Method != http.MethodPost || key == "" || json.NewDecoder(r.Body).Decode(&t) != nil {
			http.Error(w, "post a transfer with an Idempotency-Key", http.StatusBadRequest)
			return
		}
		err := transact(db, sql.LevelReadCommitted, func(tx *sql.Tx) error { return book(tx, key, &t) })
		var refusal *pq.Error
		if errors.As(err, &refusal) && refusal.Code.Class().Name() == "integrity_constraint_violation" {
			http.Error(w, refusal.Message, http.StatusUnprocessableEntity)
			return
		}
		reply(w, t, err)
	})
	mux.HandleFunc("/books", func(w http.ResponseWriter, r *http.Request) {
		var b books
		err := transact(db, sql.LevelRepeatableRead, b.read)
		reply(w, b, err)
	})
	return serve(mux)
}

// book moves the money, unless a transfer with this key exists, and sets the transfer's ID.
func book(tx *sql.Tx, key string, t *transfer) error {
	err := tx.QueryRow(`INSERT INTO transfers (key, reference, source, target, amount)
		VALUES ($1, $2, $3, $4, $5) ON CONFLICT (key) DO NOTHING RETURNING id`,
		key, t.Reference, t.Source, t.Target, t.Amount).Scan(&t.ID)
	if errors.Is(err, sql.ErrNoRows) {
		return tx.QueryRow("SELECT id FROM transfers WHERE key = $1", key).Scan(&t.ID)
	}
	if err != nil {
		return err
	}
	_, err = tx.Exec(`UPDATE accounts
		SET balance = CASE id WHEN $1 THEN balance - $3 ELSE balance + $3 END
		WHERE id IN ($1, $2)`, t.Source, t.Target, t.Amount)
	return err
}

func (b *books) read(tx *sql.Tx) error {
	var balances []byte
	err := tx.QueryRow("SELECT json_object_agg(id, balance) FROM accounts").Scan(&balances)
	if err != nil {
		return err
	}
	if b.Transfers, err = selectTransfers(tx, "ORDER BY id"); err != nil {
		return err
	}
	return json.Unmarshal(balances, &b.Balances)
}
