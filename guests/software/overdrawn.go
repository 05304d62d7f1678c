// A debugging target: a goroutine corrupts one of four accounts, and the program notices only later.
package main

import (
	"fmt"
	"time"
)

type account struct{ id, balance int }

var accounts [4]account

//go:noinline
func spoil(which int) {
	accounts[which].balance = -1
}

func teller(done chan bool) {
	for i := 0; i < 50; i++ {
		time.Sleep(time.Millisecond)
		accounts[i%4].balance += 10
		if i == 48 {
			spoil(2)
		}
	}
	done <- true
}

//go:noinline
func audit() {
	for i := range accounts {
		if accounts[i].balance < 0 {
			fmt.Printf("account %d is overdrawn\n", i)
			panic("overdrawn")
		}
	}
}

func main() {
	fmt.Println("the bank opens")
	done := make(chan bool)
	go teller(done)
	<-done
	audit()
}
