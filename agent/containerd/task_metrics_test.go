package containerd_test

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	agentexec "github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/worker"
	"github.com/skep-project/skep/node/metrics"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// connect connects the networks of two containers. The addresses are 192.0.2.1 and 192.0.2.2.
func (th *testHost) connect(a, b agentexec.Spec) {
	th.t.Helper()
	first, second := filepath.Join(th.network.dir, a.Task.String()), filepath.Join(th.network.dir, b.Task.String())
	for _, line := range []string{
		"ip link add eth0 netns " + first + " type veth peer name eth0 netns " + second,
		"nsenter --net=" + first + " ip address add 192.0.2.1/24 dev eth0",
		"nsenter --net=" + second + " ip address add 192.0.2.2/24 dev eth0",
		"nsenter --net=" + first + " ip link set eth0 up",
		"nsenter --net=" + second + " ip link set eth0 up",
	} {
		words := strings.Fields(line)
		if out, err := exec.CommandContext(th.ctx, words[0], words[1:]...).CombinedOutput(); err != nil {
			th.t.Fatalf("%s: %v: %s", line, err, out)
		}
	}
}

// taskMetrics returns the metrics of a task as the daemon serves them, by name without "skep_task_".
func (th *testHost) taskMetrics(spec agentexec.Spec) map[string]float64 {
	th.t.Helper()
	usage, err := th.runtime.Usage(spec.Task)
	th.must(err)
	sample := metrics.Sample{State: "active", Tasks: []metrics.TaskUsage{{RunningTask: worker.RunningTask{Task: spec.Task, Service: "web", Slot: 1}, Usage: usage}}}
	server := metrics.New(metrics.Config{
		Sample: func() metrics.Sample { return sample }, Condition: func() metrics.Condition { return metrics.Condition{} }, Log: slog.New(slog.DiscardHandler),
	})
	listener, err := new(net.ListenConfig).Listen(th.ctx, "tcp", "127.0.0.1:0")
	th.must(err)
	ctx, stop := context.WithCancel(th.ctx)
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(ctx, listener) })
	defer serving.Wait()
	defer stop()
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+listener.Addr().String()+"/metrics", nil)
	th.must(err)
	response, err := http.DefaultClient.Do(request)
	th.must(err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	th.must(err)
	values := map[string]float64{}
	for line := range strings.Lines(string(text)) {
		name, rest, found := strings.Cut(strings.TrimPrefix(line, "skep_task_"), "{")
		_, number, _ := strings.Cut(rest, "} ")
		if found && strings.HasPrefix(line, "skep_task_") && strings.Contains(rest, spec.Task.String()) {
			values[name], err = strconv.ParseFloat(strings.TrimSpace(number), 64)
			th.must(err)
		}
	}
	return values
}

// countsWritten reports whether the kernel counts the bytes that processes write to disks. With cgroup v1, some kernels do
// that only for processes with a limit. Then even the root, with the writes of all processes, has no number.
func countsWritten() bool {
	text, err := os.ReadFile("/sys/fs/cgroup/blkio/blkio.throttle.io_service_bytes_recursive")
	return err != nil || strings.Contains(string(text), "Write ")
}

// TestMetricsOfARunningContainerShowWhatItUses runs a container that uses a known amount of each resource.
func TestMetricsOfARunningContainerShowWhatItUses(t *testing.T) {
	const megabyte = 1 << 20
	th := newTestHost(t)
	server, _ := th.start(networked(shell("busybox mkdir /srv; busybox head -c 1048576 /dev/zero >/srv/file; exec busybox httpd -f -p 80 -h /srv")))
	template := networked(shell(`busybox head -c 20971520 /dev/zero >/dev/shm/data
busybox dd if=/dev/zero of=/data bs=1048576 count=4 conv=fsync
until busybox wget -q -O /dev/null http://192.0.2.2/file; do busybox sleep 0.1; done
echo used; exec busybox sleep 600`))
	template.Limits = &modelv1.Limits{MemoryBytes: 64 * megabyte}
	began := time.Now()
	client, _ := th.start(template)
	th.connect(client, server)
	th.eventually("the container has used each resource", func() bool { return strings.Contains(th.printed(client), "used\n") })
	got := th.taskMetrics(client)
	written := [2]float64{4 * megabyte, 64 * megabyte}
	if !countsWritten() {
		written = [2]float64{}
	}
	for name, between := range map[string][2]float64{
		"cpu_seconds_total":            {0.001, time.Since(began).Seconds() * float64(runtime.NumCPU())},
		"memory_bytes":                 {20 * megabyte, 64 * megabyte},
		"memory_limit_bytes":           {64 * megabyte, 64 * megabyte},
		"network_received_bytes_total": {megabyte, 2 * megabyte},
		"network_sent_bytes_total":     {100, megabyte},
		"disk_read_bytes_total":        {0, 64 * megabyte},
		"disk_written_bytes_total":     written,
		"processes":                    {1, 1},
		"oom_kills_total":              {0, 0},
		"cpu_throttled_seconds_total":  {0, 0},
	} {
		if value, exists := got[name]; !exists || value < between[0] || value > between[1] {
			t.Errorf("skep_task_%s is %v, want %v to %v", name, value, between[0], between[1])
		}
	}
	if len(got) != 10 {
		t.Errorf("metrics %v, want 10", got)
	}
}

func TestARunningContainerShowsItsKilledChildAndItsThrottling(t *testing.T) {
	th := newTestHost(t)
	template := shell("(x=0123456789abcdef; while :; do x=$x$x; done); echo child $?; while :; do :; done")
	template.Limits = &modelv1.Limits{MemoryBytes: 16 << 20, NanoCpus: 50e6}
	spec, _ := th.start(template)
	var usage agentexec.Usage
	th.eventually("the child is killed, and the loop has been at its CPU limit for a second", func() bool {
		var err error
		usage, err = th.runtime.Usage(spec.Task)
		th.must(err)
		return strings.Contains(th.printed(spec), "child 137") && usage.Shortage.Limited >= time.Second
	})
	if s := usage.Shortage; s.Limited > s.Observed+s.Observed/4 {
		t.Errorf("at the limit for %v of %v", s.Limited, s.Observed)
	}
	got := th.taskMetrics(spec)
	if kills, throttled := got["oom_kills_total"], got["cpu_throttled_seconds_total"]; kills != 1 || throttled < 0.1 || throttled > 600 {
		t.Errorf("%v kills and %v s of throttling, want 1 kill and some seconds", kills, throttled)
	}
}
