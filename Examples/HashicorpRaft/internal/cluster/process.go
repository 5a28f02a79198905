package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// A Process is a server that can be killed, and started again at the same address.
type Process struct {
	Name    string
	Address string
	testbed *Testbed
	command *exec.Cmd // nil while the process is meant to be down
	exited  chan struct{}
	mayExit bool
	serving atomic.Bool // what a load balancer's health check would find
}

func (p *Process) dataPath() string { return filepath.Join(p.testbed.dir, p.Name) }

func (p *Process) start(program, readyPath string, args ...string) {
	b := p.testbed
	output, err := os.OpenFile(p.dataPath()+".log", os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	b.Check(err)
	defer output.Close()
	command := exec.Command(program, args...)
	command.Env = append(os.Environ(), "no_proxy=127.0.0.1")
	command.Stdout = output
	command.Stderr = output
	command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	b.Check(command.Start())
	exited := make(chan struct{})
	go func() {
		command.Wait()
		close(exited)
	}()
	p.command = command
	p.exited = exited
	b.Await(p.Name+" to start", func() error { return p.Do("GET", readyPath, "", nil) })
	p.serving.Store(true)
}

// run waits for a command, and requires that it succeeds.
func (b *Testbed) run(program string, args ...string) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	command := exec.CommandContext(ctx, program, args...)
	if output, err := command.CombinedOutput(); err != nil {
		b.t.Fatalf("%v has ended with %v:\n%s", command, err, output)
	}
}

// PID identifies the running process.
func (p *Process) PID() int { return p.command.Process.Pid }

func (p *Process) signal(signal os.Signal) { p.testbed.Check(p.command.Process.Signal(signal)) }

// Freeze suspends the process, as the pause of a virtual machine would.
func (p *Process) Freeze() {
	p.serving.Store(false)
	p.signal(syscall.SIGSTOP)
}

// Thaw lets a frozen process continue.
func (p *Process) Thaw() {
	p.signal(syscall.SIGCONT)
	p.serving.Store(true)
}

// Kill ends the process with SIGKILL, if it runs.
func (p *Process) Kill() {
	p.serving.Store(false)
	if p.command != nil {
		p.command.Process.Kill()
		<-p.exited
		p.command = nil
	}
}

// Stop sends SIGTERM, and requires a clean exit.
func (p *Process) Stop() {
	p.serving.Store(false)
	p.signal(syscall.SIGTERM)
	p.AwaitExit(0)
}

// ExpectExit takes the process out of service, and keeps its end from counting as a crash until AwaitExit.
func (p *Process) ExpectExit() {
	p.serving.Store(false)
	p.mayExit = true
}

// AwaitExit requires that the process ends by itself, with the given exit code.
func (p *Process) AwaitExit(code int) {
	p.mayExit = false
	select {
	case <-p.exited:
	case <-time.After(patience):
		p.testbed.t.Fatalf("%s does not stop", p.Name)
	}
	if p.command.ProcessState.ExitCode() != code {
		p.testbed.Check(p.crash())
	}
	p.command = nil
}

// Wipe kills the process, and deletes its data.
func (p *Process) Wipe() {
	p.Kill()
	p.testbed.Check(os.RemoveAll(p.dataPath()))
}

func (p *Process) crash() error {
	select {
	case <-p.exited:
		if p.command != nil && !p.mayExit {
			return fmt.Errorf("%s has ended with %v", p.Name, p.command.ProcessState)
		}
	default:
	}
	return nil
}

// Log returns all that the process has printed, including before its restarts.
func (p *Process) Log() string {
	text, _ := os.ReadFile(p.dataPath() + ".log")
	return string(text)
}

// A StatusError is a response other than 200.
type StatusError struct {
	Code    int
	Text    string
	Primary string // the region to which a refusal directs the client
}

func (e *StatusError) Error() string { return fmt.Sprintf("%s (status %d)", e.Text, e.Code) }

var client = &http.Client{Timeout: patience, Transport: &http.Transport{MaxIdleConnsPerHost: 16}}

// Do makes a request. result is nil, a *string for the response's body, or a pointer for its decoded JSON.
func (p *Process) Do(method, path, body string, result any) error {
	request, err := http.NewRequest(method, "http://"+p.Address+path, strings.NewReader(body))
	if err != nil {
		return err
	}
	response, err := client.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	data, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}
	if response.StatusCode != http.StatusOK {
		text := p.Name + ": " + strings.TrimSpace(string(data))
		return &StatusError{response.StatusCode, text, response.Header.Get("Primary-Region")}
	}
	switch result := result.(type) {
	case nil:
		return nil
	case *string:
		*result = string(data)
		return nil
	default:
		return json.Unmarshal(data, result)
	}
}

// Values returns the keys that a member has now.
func (p *Process) Values() (values map[string]string) {
	p.testbed.Check(p.Do("GET", "/keys", "", &values))
	return values
}
