package cluster

import (
	"fmt"
	"os"
	"runtime"
	"time"
)

// A Reporter is the part of testing.T that a cluster needs.
type Reporter interface {
	Helper()
	Logf(format string, args ...any)
	Fatalf(format string, args ...any)
	Failed() bool
	Cleanup(func())
}

// Run gives a command a Reporter. It runs the cleanups after body, and exits the process if body has failed.
func Run(body func(Reporter)) {
	r := new(commandReporter)
	done := make(chan struct{})
	go func() {
		defer close(done)
		body(r)
	}()
	<-done
	for i := len(r.cleanups) - 1; i >= 0; i-- {
		r.cleanups[i]()
	}
	if r.failed {
		os.Exit(1)
	}
}

type commandReporter struct {
	failed   bool
	cleanups []func()
}

func (r *commandReporter) Helper()          {}
func (r *commandReporter) Failed() bool     { return r.failed }
func (r *commandReporter) Cleanup(f func()) { r.cleanups = append(r.cleanups, f) }

func (r *commandReporter) Logf(format string, args ...any) {
	fmt.Fprintf(os.Stderr, format+"\n", args...)
}

func (r *commandReporter) Fatalf(format string, args ...any) {
	r.Logf("FAILED: "+format, args...)
	r.failed = true
	runtime.Goexit()
}

// patience is long enough for an overloaded machine. Only a run that fails waits for it.
const patience = 3 * time.Minute

// Await repeats attempt until it returns nil. It fails at once if a process has crashed.
func (b *Testbed) Await(what string, attempt func() error) {
	b.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
		for _, p := range b.processes {
			b.Check(p.crash())
		}
		err := attempt()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			b.t.Fatalf("timed out waiting for %s: %v", what, err)
		}
	}
}

// Check fails the run unless err is nil.
func (b *Testbed) Check(err error) {
	b.t.Helper()
	if err != nil {
		b.t.Fatalf("%v", err)
	}
}
