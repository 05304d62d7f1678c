// A data race: two tellers withdraw from one account. With an argument, they take a lock.
package main

import (
	"fmt"
	"os"
	"sync"
)

const beginsWith, sales = 205, 20

var (
	lock    sync.Mutex
	balance int
)

//go:noinline
func price(of int) int {
	if of < 10 {
		return of
	}
	return 10
}

func teller(taken *int, locked bool) {
	for sale := 0; sale < sales; sale++ {
		step := 0
		for step < 1000 {
			step += price(1)
		}
		if locked {
			lock.Lock()
		}
		if balance >= 10 {
			now := price(balance)
			balance -= now
			*taken += now
		}
		if locked {
			lock.Unlock()
		}
	}
}

func main() {
	locked := len(os.Args) > 1
	fmt.Println("the bank opens")
	for {
		var taken [2]int
		var tellers sync.WaitGroup
		balance = beginsWith
		for i := range taken {
			tellers.Add(1)
			go func(taken *int) {
				defer tellers.Done()
				teller(taken, locked)
			}(&taken[i])
		}
		tellers.Wait()
		if taken[0]+taken[1]+balance != beginsWith || balance < 0 {
			fmt.Println("money is missing")
		}
	}
}
