package main

import (
	"context"
	"database/sql"
	"net"
	"os"
	"time"

	"github.com/lib/pq"
)

const databaseTimeout = 10 * time.Second

// The server's timeouts free the locks and the sessions of clients that have vanished.
const sessionOptions = " connect_timeout=5 statement_timeout=8s" +
	" idle_in_transaction_session_timeout=10s idle_session_timeout=60s"

// dialer gives each read and write a deadline, because pq waits for a silent server forever.
type dialer struct{}

type timedConn struct{ net.Conn }

func (d dialer) Dial(network, address string) (net.Conn, error) {
	return d.DialTimeout(network, address, databaseTimeout)
}

func (dialer) DialTimeout(network, address string, timeout time.Duration) (net.Conn, error) {
	conn, err := net.DialTimeout(network, address, timeout)
	if err != nil {
		return nil, err
	}
	return timedConn{conn}, nil
}

func (c timedConn) Read(data []byte) (int, error) {
	c.SetReadDeadline(time.Now().Add(databaseTimeout))
	return c.Conn.Read(data)
}

func (c timedConn) Write(data []byte) (int, error) {
	c.SetWriteDeadline(time.Now().Add(databaseTimeout))
	return c.Conn.Write(data)
}

func openDatabase() (*sql.DB, error) {
	connector, err := pq.NewConnector(os.Getenv("DATABASE") + sessionOptions)
	if err != nil {
		return nil, err
	}
	connector.Dialer(dialer{})
	db := sql.OpenDB(connector)
	db.SetMaxOpenConns(8)
	db.SetConnMaxIdleTime(30 * time.Second)
	return db, nil
}

// transact runs work in a transaction, which it commits unless work fails.
func transact(db *sql.DB, isolation sql.IsolationLevel, work func(*sql.Tx) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), databaseTimeout)
	defer cancel()
	tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: isolation})
	if err != nil {
		return err
	}
	defer tx.Rollback()
	if err := work(tx); err != nil {
		return err
	}
	return tx.Commit()
}

type querier interface {
	Query(query string, args ...any) (*sql.Rows, error)
}

func selectTransfers(db querier, clauses string, args ...any) ([]transfer, error) {
	rows, err := db.Query("SELECT id, reference, source, target, amount FROM transfers "+clauses, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var found []transfer
	for rows.Next() {
		var t transfer
		if err := rows.Scan(&t.ID, &t.Reference, &t.Source, &t.Target, &t.Amount); err != nil {
			return nil, err
		}
		found = append(found, t)
	}
	return found, rows.Err()
}
