// Package worker runs the rounds that rounds.py orders.
package worker

import (
	"bufio"
	"fmt"
	"log"
	"os"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"time"
)

// Wait is the longest wait of an acquire.
const Wait = 5 * time.Second

// A Lock acquires one lock, calls hold, and releases the lock.
type Lock func(hold func()) error

// Must ends the program at an error.
func Must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// Serve runs rounds until the input ends. Each worker of a round calls lockNamed once, with its number.
// If CPU_PROFILE is set, the profile goes to that path, followed by a dot and the process id.
func Serve(lockNamed func(worker int, name string) Lock) {
	if path := os.Getenv("CPU_PROFILE"); path != "" {
		file := Must(os.Create(fmt.Sprintf("%s.%d", path, os.Getpid())))
		if err := pprof.StartCPUProfile(file); err != nil {
			log.Fatal(err)
		}
		defer pprof.StopCPUProfile()
	}
	fmt.Println("ready")
	for orders := bufio.NewScanner(os.Stdin); orders.Scan(); {
		words := strings.Fields(orders.Text())
		// This form reads the monotonic clock from now on.
		begin := time.Now().Add(time.Until(time.UnixMilli(Must(strconv.ParseInt(words[0], 10, 64)))))
		length := Must(time.ParseDuration(words[1] + "s"))
		times := make([][]int64, len(words[2:]))
		var workers sync.WaitGroup
		for worker, name := range words[2:] {
			workers.Go(func() { times[worker] = work(lockNamed(worker, name), begin, length) })
		}
		workers.Wait()
		for _, ofWorker := range times {
			fmt.Println("cycles", strings.Trim(fmt.Sprint(ofWorker), "[]"))
		}
	}
}

func work(lock Lock, begin time.Time, length time.Duration) (times []int64) {
	note := func() { times = append(times, time.Since(begin).Microseconds()) }
	hold := func() {
		note()
		if time.Since(begin) < 0 {
			time.Sleep(time.Millisecond)
		}
		note()
	}
	for time.Since(begin) < length {
		note()
		if err := lock(hold); err != nil {
			log.Fatal(err)
		}
		note()
	}
	return times
}
