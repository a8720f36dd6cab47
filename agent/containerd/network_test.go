package containerd_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/exec"
	"github.com/skep-project/skep/agent/exec/exectest"
	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/internal/id"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// loopbackNetwork is an exec.Network of real namespaces that have only a loopback interface.
type loopbackNetwork struct {
	*exectest.Network
	dir string
}

// newLoopbackNetwork returns a network whose namespaces are files below dir. The fixture
// unmounts and removes them.
func newLoopbackNetwork(t testing.TB, dir string) *loopbackNetwork {
	t.Helper()
	dir = filepath.Join(dir, "netns")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return &loopbackNetwork{Network: exectest.NewNetwork(dir), dir: dir}
}

func (n *loopbackNetwork) Attach(ctx context.Context, task id.ID, createdIndex uint64, create exec.NamespaceCreator) (exec.NetworkNamespace, error) {
	ns, err := n.Network.Attach(ctx, task, createdIndex, nil)
	if err != nil {
		return ns, err
	}
	if _, err := os.Stat(ns.Path); err == nil {
		return ns, nil
	}
	if create != nil {
		return ns, errors.Join(create(ns.Path), netns.Do(ns.Path, loopbackUp))
	}
	return ns, createNamespace(ns.Path)
}

func (n *loopbackNetwork) Detach(ctx context.Context, task id.ID) error {
	if err := n.Network.Detach(ctx, task); err != nil {
		return err
	}
	return n.delete(task)
}

func (n *loopbackNetwork) delete(task id.ID) error {
	path := filepath.Join(n.dir, task.String())
	if err := unix.Unmount(path, unix.MNT_DETACH); err != nil && !errors.Is(err, unix.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// createNamespace creates a network namespace and mounts it at path.
func createNamespace(path string) error {
	if err := os.WriteFile(path, nil, 0o600); err != nil {
		return err
	}
	created := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked, so that the thread ends with the goroutine
		created <- func() error {
			if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
				return fmt.Errorf("create a network namespace: %w", err)
			}
			return errors.Join(loopbackUp(), unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, ""))
		}()
	}()
	return <-created
}

// loopbackUp activates the loopback interface of the thread's network namespace.
func loopbackUp() error {
	socket, err := unix.Socket(unix.AF_INET, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	defer unix.Close(socket)
	lo, err := unix.NewIfreq("lo")
	if err != nil {
		return err
	}
	lo.SetUint16(unix.IFF_UP)
	return unix.IoctlIfreq(socket, unix.SIOCSIFFLAGS, lo)
}

// networked returns the template with a network.
func networked(tmpl *modelv1.TaskTemplate) *modelv1.TaskTemplate {
	tmpl.Networks = []*modelv1.NetworkMembership{{Network: id.New().Bytes()}}
	return tmpl
}

// inNamespace reports whether the task's container runs in the namespace that its network
// created.
func (th *testHost) inNamespace(spec exec.Spec) bool {
	th.t.Helper()
	own, err := os.Stat(fmt.Sprintf("/proc/%d/ns/net", th.containerPID(spec)))
	th.must(err)
	want, err := os.Stat(filepath.Join(th.network.dir, spec.Task.String()))
	th.must(err)
	return os.SameFile(own, want)
}

// TestContainerWithNetworksHasItsOwnNetwork shares one containerd among its parts, because a
// start takes seconds.
func TestContainerWithNetworksHasItsOwnNetwork(t *testing.T) {
	th := newTestHost(t)
	for name, test := range map[string]func(*testing.T, *testHost){
		"two containers use the same port":          usesSamePort,
		"it has the names, rights and settings":     hasOwnNames,
		"it sees no abstract socket of the host":    seesNoHostSockets,
		"it starts in its namespace after a reboot": startsAfterReboot,
	} {
		t.Run(name, func(t *testing.T) { test(t, th) })
	}
}

func usesSamePort(t *testing.T, th *testHost) {
	// The server is not root. It serves the container's host name on its own loopback interface.
	tmpl := networked(shell("busybox httpd -p 80 -h /etc && busybox wget -qO- http://127.0.0.1/hostname; sleep 60"))
	tmpl.Container.User, tmpl.Container.Hostname = "app", "{{.Task.ID}}"
	first, _ := th.start(tmpl)
	second, _ := th.start(tmpl)
	for _, spec := range []exec.Spec{first, second} {
		th.eventually("the container reads its own host name", func() bool { return th.printed(spec) != "" })
		if got := th.printed(spec); got != spec.Task.String()+"\n" || !th.inNamespace(spec) {
			t.Errorf("task %s printed %q, in its namespace: %v; want its id, true", spec.Task, got, th.inNamespace(spec))
		}
	}
}

func hasOwnNames(t *testing.T, th *testHost) {
	tmpl := networked(shell(`cat /etc/hosts /etc/hostname; cat /etc/resolv.conf
grep CapEff /proc/self/status; cat /proc/sys/net/core/somaxconn`))
	tmpl.Defaults = 1
	tmpl.Container.Hostname, tmpl.Container.Hosts = "web.example.org", []string{"fence:192.0.2.1"}
	tmpl.Container.Sysctls = map[string]string{"net.core.somaxconn": "99"}
	tmpl.Container.Dns = &modelv1.DNSConfig{Nameservers: []string{"192.0.2.53"}, Search: []string{"a.example"}, Options: []string{"ndots:2"}}
	spec := th.spec(tmpl)
	th.network.SetAddresses(spec.Task, netip.MustParseAddr("10.0.1.11"), netip.MustParseAddr("10.0.2.31"))
	c := th.runtime.Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	_, err := c.Wait(th.ctx)
	th.must(err)
	want := "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n" +
		"10.0.1.11\tweb.example.org web\n10.0.2.31\tweb.example.org web\n192.0.2.1\tfence\nweb.example.org\n" +
		"nameserver 127.0.0.11\nsearch a.example\noptions ndots:2\nCapEff:\t00000000a80425fb\n99\n"
	if d := cmp.Diff(want, th.printed(spec)); d != "" {
		t.Errorf("want(-) got(+):\n%s", d)
	}
}

func seesNoHostSockets(t *testing.T, th *testHost) {
	name := "skep-test-" + id.New().String()
	socket, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", "@"+name)
	th.must(err)
	defer socket.Close()
	if _, printed := th.run(shell("cat /proc/net/unix")); !strings.Contains(printed, name) {
		t.Errorf("a container on the host's network does not see the socket %s", name)
	}
	if _, printed := th.run(networked(shell("cat /proc/net/unix"))); strings.Contains(printed, name) || printed == "" {
		t.Errorf("a container with networks sees these sockets:\n%s", printed)
	}
}

func startsAfterReboot(t *testing.T, th *testHost) {
	spec := th.spec(networked(shell("for f in hosts hostname resolv.conf; do [ -s /etc/$f ] || echo $f is empty; done; echo checked; sleep 60")))
	th.must(th.runtime.Task(spec).Prepare(th.ctx))
	for _, name := range []string{"hosts", "hostname", "resolv.conf"} { // a power failure empties new files
		th.must(os.Truncate(filepath.Join(th.Dir, "agent", "tasks", spec.Task.String(), name), 0))
	}
	th.network.Reboot()
	th.must(th.network.delete(spec.Task))
	c := th.newRuntime(th.cluster, th.node).Task(spec)
	th.must(c.Prepare(th.ctx))
	th.must(c.Start(th.ctx))
	if !th.inNamespace(spec) {
		t.Error("the container does not run in its namespace")
	}
	th.eventually("the container has checked its files", func() bool { return strings.Contains(th.printed(spec), "checked") })
	if got := th.printed(spec); got != "checked\n" {
		t.Errorf("the container printed:\n%s", got)
	}
}

// TestNamespaceOfInterruptedCreationIsUsedOrRemoved stops the agent while it creates the
// namespace, or right after that.
func TestNamespaceOfInterruptedCreationIsUsedOrRemoved(t *testing.T) {
	th := newTestHost(t)
	for name, interrupt := range map[string]func(ctx context.Context, task id.ID) error{
		"before the namespace exists": func(context.Context, id.ID) error { return context.Canceled },
		"after the namespace exists": func(ctx context.Context, task id.ID) error {
			_, err := th.network.Attach(ctx, task, 0, nil)
			return errors.Join(err, context.Canceled)
		},
	} {
		for _, remove := range []bool{false, true} {
			spec := th.spec(networked(shell("sleep 60")))
			agent := th.newRuntimeWith(th.cluster, th.node, interrupted{th.network, interrupt})
			if err := agent.Task(spec).Prepare(th.ctx); !errors.Is(err, context.Canceled) {
				t.Fatalf("%s: Prepare: %v, want an interruption", name, err)
			}
			next := th.newRuntime(th.cluster, th.node)
			if c := th.listed(next, spec); c.Started || c.CreatedIndex != 0 {
				t.Errorf("%s: List returned %+v, want the remains of a creation", name, c)
			}
			c := next.Task(spec)
			if !remove {
				th.must(c.Prepare(th.ctx))
				th.must(c.Start(th.ctx))
				if !th.inNamespace(spec) {
					t.Errorf("%s: the container does not run in its namespace", name)
				}
			}
			th.must(next.Task(exec.Spec{Task: spec.Task}).Remove(th.ctx))
			if left := th.network.Tasks(); len(left) != 0 {
				t.Errorf("%s: %v have a namespace after the removal, want none", name, left)
			}
		}
	}
}

// interrupted is a network whose agent ends in Attach.
type interrupted struct {
	exec.Network
	attach func(ctx context.Context, task id.ID) error
}

func (i interrupted) Attach(ctx context.Context, task id.ID, _ uint64, _ exec.NamespaceCreator) (exec.NetworkNamespace, error) {
	return exec.NetworkNamespace{}, i.attach(ctx, task)
}
