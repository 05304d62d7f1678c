// A lost update: each load and store is atomic, but the increment is not. The program does not use the SDK.
package main

import (
	"sync"
	"sync/atomic"
)

const workers, steps = 3, 40

// compute burns CPU time, so that goroutines rarely overlap at the racy step.
//
//go:noinline
func compute() (sum int) {
	for n := 0; n < 20000; n++ {
		sum = sum*31 + n
	}
	return sum
}

func main() {
	println("begins")
	for {
		var count atomic.Int64
		var all sync.WaitGroup
		for worker := 0; worker < workers; worker++ {
			all.Add(1)
			go func() {
				defer all.Done()
				for step := 0; step < steps; step++ {
					compute()
					count.Store(count.Load() + 1)
				}
			}()
		}
		all.Wait()
		if count.Load() != workers*steps {
			println("wrong: an update is lost")
		}
	}
}
