package containerd

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"time"

	taskv2 "github.com/containerd/containerd/api/runtime/task/v2"
	taskv3 "github.com/containerd/containerd/api/runtime/task/v3"
	"github.com/containerd/ttrpc"
	"github.com/prometheus/procfs"

	"github.com/skep-project/skep/agent/exec"
)

// A shim is containerd's helper process for one container. It knows the container's exit
// even while containerd is down, and is only queried then.
type shim struct {
	pid     uint32 // process id of the container that address belongs to
	address string // path of the shim's socket; empty if unknown
	version int    // version of the shim's API
	asked   chan *exec.Exit
	client  *ttrpc.Client
}

// find stores the socket of a container's shim. pid is the container's first process,
// which must still run: the shim is its parent. The shim's working directory contains its
// address, wherever containerd keeps its state.
func (s *shim) find(pid uint32) {
	if pid == 0 || pid == s.pid {
		return
	}
	s.close()
	*s = shim{}
	parent, err := parentOf(pid)
	if err != nil || parent <= 1 {
		return
	}
	address, version, err := shimAddress(fmt.Sprintf("/proc/%d/cwd", parent))
	if err != nil {
		return // another kind of shim, which cannot be queried
	}
	*s = shim{pid: pid, address: address, version: version}
}

// wait returns the container's exit if the shim sends it before ctx ends, else nil. The
// request stays open: a later call can get its answer.
func (s *shim) wait(ctx context.Context, container string) *exec.Exit {
	if s.address == "" {
		return nil
	}
	if s.asked == nil && !s.ask(container) {
		return nil
	}
	select {
	case end := <-s.asked:
		s.asked = nil
		return end
	case <-ctx.Done():
		return nil
	}
}

// ask starts to wait for the shim's answer. The goroutine ends with the connection.
func (s *shim) ask(container string) bool {
	if s.client != nil {
		_ = s.client.Close()
	}
	conn, err := net.DialTimeout("unix", s.address, retryPause)
	if err != nil {
		return false
	}
	s.client = ttrpc.NewClient(conn)
	asked := make(chan *exec.Exit, 1) // capacity 1, because the answer may never be read
	s.asked = asked
	cl, version := s.client, s.version
	go func() { asked <- askShim(cl, version, container) }()
	return true
}

func (s *shim) close() {
	if s.client == nil {
		return
	}
	_ = s.client.Close()
	if s.asked != nil {
		<-s.asked // the goroutine ends because the connection is closed
	}
	s.client, s.asked = nil, nil
}

// askShim waits for the container's end; nil if the shim does not report it.
func askShim(cl *ttrpc.Client, version int, container string) *exec.Exit {
	ctx := context.Background() // closing the connection ends the call
	if version >= 3 {
		resp, err := taskv3.NewTTRPCTaskClient(cl).Wait(ctx, &taskv3.WaitRequest{ID: container})
		if err != nil {
			return nil
		}
		return shimExit(resp.GetExitStatus(), resp.GetExitedAt().AsTime())
	}
	resp, err := taskv2.NewTTRPCTaskClient(cl).Wait(ctx, &taskv2.WaitRequest{ID: container})
	if err != nil {
		return nil
	}
	return shimExit(resp.GetExitStatus(), resp.GetExitedAt().AsTime())
}

func shimExit(code uint32, at time.Time) *exec.Exit {
	end := exec.Exit{Code: int32(code)}
	if at.After(time.Unix(0, 0)) {
		end.At = at
	}
	return &end
}

// shimAddress returns the shim's socket from its working directory: from bootstrap.json
// since containerd 1.7, before that from a file of one line.
func shimAddress(dir string) (path string, version int, err error) {
	boot := struct {
		Version  int    `json:"version"`
		Address  string `json:"address"`
		Protocol string `json:"protocol"`
	}{Version: 2, Protocol: "ttrpc"}
	data, err := os.ReadFile(filepath.Join(dir, "bootstrap.json"))
	if err == nil {
		err = json.Unmarshal(data, &boot)
	} else if data, err = os.ReadFile(filepath.Join(dir, "address")); err == nil {
		boot.Address = strings.TrimSpace(string(data))
	}
	if err != nil {
		return "", 0, err
	}
	path, isUnix := strings.CutPrefix(boot.Address, "unix://")
	if !isUnix || boot.Protocol != "ttrpc" {
		return "", 0, fmt.Errorf("shim address %q over %q: want ttrpc over a unix socket", boot.Address, boot.Protocol)
	}
	return path, boot.Version, nil
}

// parentOf returns the parent of a process.
func parentOf(pid uint32) (int, error) {
	p, err := procfs.NewProc(int(pid))
	if err != nil {
		return 0, err
	}
	stat, err := p.Stat()
	return stat.PPID, err
}
