package node

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/skep-project/skep/agent/detached"
	"github.com/skep-project/skep/agent/network/dns"
	"github.com/skep-project/skep/internal/id"
)

func TestMain(m *testing.M) {
	if len(os.Args) == 3 && os.Args[1] == "dns-server" {
		fmt.Println(serveNames(os.Args[2]))
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// serveNames runs in the place of the DNS server. At the start and after each SIGHUP, it writes its
// process id and its names to the file "served" in dir.
func serveNames(dir string) error {
	signals := make(chan os.Signal, 10)
	signal.Notify(signals, syscall.SIGHUP, syscall.SIGTERM)
	for ready := detached.ReportReady; ; ready = func() {} {
		names, err := os.ReadFile(filepath.Join(dir, "net", namesFile))
		if err != nil {
			return err
		}
		served := filepath.Join(dir, "served")
		text := fmt.Appendf(nil, "%d %s", os.Getpid(), names)
		if err := errors.Join(os.WriteFile(served+".new", text, 0o600), os.Rename(served+".new", served)); err != nil {
			return err
		}
		ready()
		if <-signals == syscall.SIGTERM {
			os.Exit(0)
		}
	}
}

// dnsFixture is a host whose daemons run the DNS server in dir.
type dnsFixture struct {
	*testing.T
	dir string
}

func newDNSFixture(t *testing.T) dnsFixture {
	t.Helper()
	f := dnsFixture{t, t.TempDir()}
	t.Cleanup(func() {
		if err := f.server(slog.DiscardHandler).remove(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return f
}

// server returns the DNS server of a new daemon.
func (f dnsFixture) server(log slog.Handler) *dnsServer {
	f.Helper()
	d, err := newDNSServer(detached.Config{
		Name: "dns-server", Args: []string{f.dir}, RunDir: filepath.Join(f.dir, "run"),
		OutputFile: filepath.Join(f.dir, "output.log"), Overlap: true, Log: slog.New(log),
	}, filepath.Join(f.dir, "net"))
	if err != nil {
		f.Fatal(err)
	}
	return d
}

// run runs a daemon until the test ends or stop is called.
func (f dnsFixture) run(d *dnsServer, networks bool) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { d.run(ctx, networks) })
	stop = func() { cancel(); running.Wait() }
	f.Cleanup(stop)
	return stop
}

// awaitServed waits until a process other than the given one serves a name, and returns its id.
func (f dnsFixture) awaitServed(name string, other int) (pid int) {
	f.Helper()
	f.until("a process serves "+name, func() bool {
		text, _ := os.ReadFile(filepath.Join(f.dir, "served"))
		n, _ := fmt.Sscan(string(text), &pid)
		return n == 1 && pid != other && strings.Contains(string(text), `"`+name+`"`)
	})
	return pid
}

func (f dnsFixture) until(what string, is func() bool) {
	f.Helper()
	for deadline := time.Now().Add(30 * time.Second); !is(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			output, _ := os.ReadFile(filepath.Join(f.dir, "output.log"))
			f.Fatalf("not within 30 s: %s; output of the processes:\n%s", what, output)
		}
	}
}

// namesWith returns the names of one network with the given name.
func namesWith(name string) dns.State {
	return dns.State{Networks: map[id.ID]dns.Network{{1}: {Names: []dns.Name{{Name: name}}}}}
}

// logMessages is a log that sends each message.
type logMessages struct {
	slog.Handler
	messages chan string
}

func (l logMessages) Enabled(context.Context, slog.Level) bool { return true }
func (l logMessages) Handle(_ context.Context, r slog.Record) error {
	l.messages <- r.Message
	return nil
}

func TestNamesAreWrittenAgainAfterAFailure(t *testing.T) {
	t.Parallel()
	f := newDNSFixture(t)
	inTheWay := filepath.Join(f.dir, "net")
	if err := os.WriteFile(inTheWay, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	log := logMessages{slog.DiscardHandler, make(chan string, 100)}
	d := f.server(log)
	f.run(d, false)
	d.setNames(namesWith("api"))
	soon, stop := context.WithTimeout(t.Context(), time.Millisecond)
	defer stop()
	if d.awaitNames(soon) {
		t.Error("awaitNames returned true before the names were written")
	}
	if got := <-log.messages; !strings.Contains(got, "updating the names") {
		t.Errorf("log message %q, want the failure", got)
	}
	if err := os.Remove(inTheWay); err != nil {
		t.Fatal(err)
	}
	if !d.awaitNames(t.Context()) {
		t.Error("awaitNames returned false after the names were written")
	}
	f.awaitServed("api", 0)
}

func TestDNSServerKeepsItsNamesWithoutDaemonAndManager(t *testing.T) {
	t.Parallel()
	f := newDNSFixture(t)
	first := f.server(slog.DiscardHandler)
	stop := f.run(first, false)
	first.setNames(namesWith("api"))
	if !first.awaitNames(t.Context()) { // a daemon that stops earlier ends the process
		t.Fatal("the process did not get its names")
	}
	pid := f.awaitServed("api", 0)
	stop()

	next := f.server(slog.DiscardHandler)
	f.run(next, true)
	f.until("the next daemon supervises the process", func() bool { return next.process.Status().PID == pid })
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	again := f.awaitServed("api", pid)
	next.setNames(namesWith("web"))
	if now := f.awaitServed("web", 0); now != again {
		t.Errorf("process %d has the new names, want %d", now, again)
	}
	next.setNames(dns.State{})
	f.until("the process ends after the last network", func() bool {
		_, err := os.Stat(fmt.Sprintf("/proc/%d/cmdline", again))
		return errors.Is(err, fs.ErrNotExist)
	})
}
