// This program does the work of each request for the applications of one trial. It is written in Go
// because a Python application runs out of CPU in a burst, and its holds then outlast the target.
//
// It reads commands from stdin and writes answers to stdout, one JSON object on each line.
// program.py is the other side. Any failure that is not the outcome of a request ends the program.
package main

import (
	"encoding/json"
	"errors"
	"flag"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"
	"syscall"
	"time"
	"unsafe"
)

// A command has an ID and one other field. Later commands name a pool or an application by the ID of
// the command that has made it.
type command struct {
	ID        int64                `json:"id"`
	OpenPool  *poolSettings        `json:"open_pool"`
	ClosePool *int64               `json:"close_pool"`
	Start     *applicationSettings `json:"start"`
	Stop      *int64               `json:"stop"`
	Request   *request             `json:"request"`
}

// An answer says that a command is done. Only a request has a result.
type answer struct {
	ID     int64  `json:"id"`
	Result result `json:"result,omitzero"`
}

func main() {
	servers := flag.String("servers", "", "the nodes' URLs, with commas between them")
	database := flag.String("database", "", "the URL of PostgreSQL")
	bearable := flag.Int("bearable-writers", 1, "how many can write without slowing each other")
	flag.Parse()
	// The client warns of every try that a paused leader misses. Failed requests are printed anyway.
	slog.SetLogLoggerLevel(slog.LevelError)

	ledger := &ledger{url: *database, bearableWriters: *bearable}
	pools := map[int64]*pool{}
	applications := map[int64]*application{}
	commands := json.NewDecoder(os.Stdin)
	commands.DisallowUnknownFields()
	for {
		var next command
		err := commands.Decode(&next)
		if errors.Is(err, io.EOF) {
			return
		}
		must(err)
		// This loop must never wait for stdout, because the reader of the answers also sends commands.
		switch {
		case next.Request != nil:
			applications[next.Request.Application].submit(next.ID, *next.Request)
		case next.OpenPool != nil:
			pools[next.ID] = newPool(ledger, *next.OpenPool)
			go finish(next.ID, pools[next.ID].open)
		case next.ClosePool != nil:
			go finish(next.ID, pools[*next.ClosePool].close)
		case next.Start != nil:
			settings := *next.Start
			applications[next.ID] = start(strings.Split(*servers, ","), settings, pools[settings.Pool])
			go reply(answer{ID: next.ID})
		case next.Stop != nil:
			go finish(next.ID, applications[*next.Stop].stop)
		default:
			log.Fatalf("command %d is empty", next.ID)
		}
	}
}

func finish(id int64, work func()) {
	work()
	reply(answer{ID: id})
}

var stdout sync.Mutex

func reply(it answer) {
	stdout.Lock()
	defer stdout.Unlock()
	must(json.NewEncoder(os.Stdout).Encode(it))
}

// now reads the clock of Python's time.monotonic. Package time does not show that clock's value.
func now() float64 {
	const clockMonotonic = 1
	var at syscall.Timespec
	syscall.RawSyscall(syscall.SYS_CLOCK_GETTIME, clockMonotonic, uintptr(unsafe.Pointer(&at)), 0)
	return time.Duration(at.Nano()).Seconds()
}

type seconds float64

func (s seconds) duration() time.Duration {
	return time.Duration(s * seconds(time.Second))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
