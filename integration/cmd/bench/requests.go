package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"time"

	"github.com/skep-project/skep/integration/internal/lab"
)

const (
	// requestPort is the port of the responder.
	requestPort = "80"
	// requestClients is the number of concurrent requests.
	requestClients = 32
)

// startResponder starts a process that answers HTTP requests in a network namespace, until the caller calls stop.
func startResponder(namespace string) (stop func() error, err error) {
	cmd := exec.Command("/proc/self/exe", "responder")
	cmd.Stderr = os.Stderr
	in, err := cmd.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := lab.Within(namespace, cmd.Start); err != nil {
		return nil, err
	}
	return func() error { return errors.Join(in.Close(), cmd.Wait()) }, nil
}

// serveResponder is that process. It ends with its standard input.
func serveResponder() error {
	server := &http.Server{Addr: ":" + requestPort, ReadHeaderTimeout: waitTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "0123456789abcdef") // the client reports a failure
	})}
	ended := make(chan error, 2)
	go func() { ended <- server.ListenAndServe() }()
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		ended <- err
	}()
	return <-ended
}

// A requestLoad is HTTP requests without pauses, from a process in a network namespace.
type requestLoad struct {
	from      string // file of the namespace
	address   string // of the responder
	reconnect bool   // each request has its own connection
}

// A requestCount is the result of a requestLoad.
type requestCount struct {
	Count int
	// Used is the CPU time of the machine.
	Took, Used time.Duration
}

// run sends requests for a time. It returns an error if one fails.
func (l requestLoad) run(ctx context.Context, period time.Duration) (r requestCount, err error) {
	cmd := exec.CommandContext(ctx, "/proc/self/exe", "requests", "-for", period.String(), fmt.Sprint("-reconnect=", l.reconnect), "http://"+l.address)
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	if err := lab.Within(l.from, cmd.Start); err != nil {
		return r, err
	}
	if err := cmd.Wait(); err != nil {
		return r, err
	}
	return r, json.Unmarshal(out.Bytes(), &r)
}

// sendRequests is the process of a requestLoad. It starts to count when the path is ready.
func sendRequests(ctx context.Context, args []string) error {
	f := flag.NewFlagSet("requests", flag.ContinueOnError)
	period, reconnect := f.Duration("for", 0, ""), f.Bool("reconnect", false, "")
	if err := f.Parse(args); err != nil {
		return err
	}
	client := &http.Client{Timeout: waitTimeout / 3, Transport: &http.Transport{DisableKeepAlives: *reconnect, MaxIdleConnsPerHost: requestClients}}
	ask := func(ctx context.Context) error { return get(ctx, client, f.Arg(0)) }
	if err := poll(ctx, waitTimeout, commandPause, ask); err != nil {
		return err
	}
	before, _, err := busyTime()
	if err != nil {
		return err
	}
	n, took, err := during(ctx, requestClients, *period, func(ctx context.Context, _, _ int) error { return ask(ctx) })
	after, _, fault := busyTime()
	return errors.Join(err, fault, json.NewEncoder(os.Stdout).Encode(requestCount{n, took, after - before}))
}

func get(ctx context.Context, client *http.Client, url string) error {
	q, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}
	resp, err := client.Do(q)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, resp.Body)
	return errors.Join(err, resp.Body.Close())
}
