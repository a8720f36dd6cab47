package hosts

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// bootTimeout limits the time from a host's start to the first message of its init.
const bootTimeout = 20 * time.Second

// A Host is one host of a lab. It is off until Boot and again after Kill. Its directory,
// which contains /var/lib/skep and /etc, is kept.
type Host struct {
	// OnBoot is called at the end of each Boot. If it fails, the host is off again. It may be nil.
	OnBoot func(context.Context) error
	// OnKill is called after the processes of the host have got SIGKILL, and before they must have ended. It may be nil.
	OnKill func() error
	// DaemonWrapper is a command that gets the daemon's command line as its last arguments, and must replace itself with the daemon.
	// It may be nil.
	DaemonWrapper []string

	lab     *Lab
	name    string
	number  int
	address netip.Addr
	dir     string
	log     *slog.Logger

	daemon  *Proc // the daemon started last; nil before the first
	frozen  bool
	machine *machine // nil while the host is off
}

// A machine is one boot of a host.
type machine struct {
	init    *exec.Cmd
	control *net.UnixConn
	down    chan struct{} // closed when listen has returned

	mu    sync.Mutex // guards the fields below; held for memory only
	seq   uint64
	procs map[uint64]*Proc      // running processes, by the sequence of the request that started them
	calls map[uint64]chan reply // requests without an answer yet
}

// Name returns the host's name.
func (h *Host) Name() string { return h.name }

// Address returns the host's address on the bridge.
func (h *Host) Address() netip.Addr { return h.address }

// HardwareAddress returns the MAC address of the host's link, which is the same at every boot.
func (h *Host) HardwareAddress() string { return h.lab.net.hardwareAddr(h.number).String() }

// Dir returns the host's directory on the machine. Its subdirectory state is the host's
// /var/lib/skep.
func (h *Host) Dir() string { return h.dir }

// MachinePath returns the path on the machine for a path in the running host, for example of a
// socket in its /run. It is "" while the host is off, and changes with each boot.
func (h *Host) MachinePath(path string) string {
	if h.machine == nil {
		return ""
	}
	return filepath.Join("/proc", strconv.Itoa(h.machine.init.Process.Pid), "root", path)
}

// Link returns the name of the machine's end of the host's link, which exists while the host is on.
func (h *Host) Link() string { return h.lab.net.bridgeLink(h.number) }

// Up reports whether the host is on.
func (h *Host) Up() bool { return h.machine != nil }

// createFiles creates the files that are kept when the host reboots.
func (h *Host) createFiles() error {
	for _, dir := range []string{"state", "work", "log", "var-log", "etc"} {
		if err := os.MkdirAll(filepath.Join(h.dir, dir), 0o755); err != nil {
			return err
		}
	}
	return errors.Join(
		os.WriteFile(filepath.Join(h.dir, "etc/hosts"), nil, 0o644),
		os.WriteFile(filepath.Join(h.dir, "etc/hostname"), []byte(h.name+"\n"), 0o644),
		os.WriteFile(filepath.Join(h.dir, "etc/resolv.conf"), []byte(h.lab.config.Resolver), 0o644),
	)
}

// Boot starts the host, with a new boot id, empty /run and /tmp, and no processes except
// its init.
func (h *Host) Boot(ctx context.Context) error {
	if h.machine != nil {
		return fmt.Errorf("lab: host %s is already on", h.name)
	}
	m, err := h.powerOn(ctx)
	if err != nil {
		return errors.Join(fmt.Errorf("lab: boot %s: %w", h.name, err), h.powerOff(m))
	}
	h.machine = m
	if h.OnBoot != nil {
		if err := h.OnBoot(ctx); err != nil {
			return errors.Join(err, h.Kill())
		}
	}
	h.log.Info("host is on", slog.String("addr", h.address.String()))
	return nil
}

func (h *Host) powerOn(ctx context.Context) (*machine, error) {
	if err := os.WriteFile(filepath.Join(h.dir, "boot-id"), []byte(bootID()+"\n"), 0o644); err != nil {
		return nil, err
	}
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	m := &machine{control: ours, down: make(chan struct{}), procs: map[uint64]*Proc{}, calls: map[uint64]chan reply{}}
	first := make(chan reply, 1)
	m.calls[0] = first
	m.init, err = h.startInit(theirs)
	_ = theirs.Close()
	if err != nil {
		_ = ours.Close()
		return nil, err
	}
	go m.listen()
	for _, c := range h.lab.cgroups {
		if err := errors.Join(c.make(h.lab.name, h.name), c.enter(m.init.Process.Pid, h.lab.name, h.name)); err != nil {
			return m, err
		}
	}
	if err := h.lab.net.connect(h.number, m.init.Process.Pid); err != nil {
		return m, err
	}
	if _, err := ours.Write([]byte("g")); err != nil {
		return m, fmt.Errorf("start init: %w", err)
	}
	ctx, stop := context.WithTimeoutCause(ctx, bootTimeout, errors.New("no message from its init within "+bootTimeout.String()))
	defer stop()
	select {
	case r := <-first:
		if r.Err != "" {
			return m, errors.New(r.Err)
		}
		return m, h.lab.net.awaitForwarding(ctx, h.number)
	case <-m.down:
		return m, errors.New("its init exited")
	case <-ctx.Done():
		return m, context.Cause(ctx)
	}
}

// startInit starts this program again as the first process of new namespaces.
func (h *Host) startInit(control *os.File) (*exec.Cmd, error) {
	s, err := json.Marshal(spec{
		Name: h.name, Dir: h.dir, Bin: h.lab.config.Bin, Hidden: h.lab.config.Hidden, Cgroups: h.lab.cgroups,
		Link: h.lab.net.hostLink(h.number), Address: h.lab.net.cidr(h.number), Gateway: h.lab.net.gateway().String(),
	})
	if err != nil {
		return nil, err
	}
	console, err := os.OpenFile(filepath.Join(h.dir, "log/init.log"), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return nil, err
	}
	defer console.Close()
	cmd := exec.Command("/proc/self/exe")
	cmd.Args = []string{initName}
	cmd.Env = []string{stageVariable + "=mounts", specVariable + "=" + string(s)}
	cmd.Stdout, cmd.Stderr = console, console
	cmd.ExtraFiles = []*os.File{control}
	cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid: true,
		Cloneflags: unix.CLONE_NEWPID | unix.CLONE_NEWNS | unix.CLONE_NEWUTS |
			unix.CLONE_NEWNET | unix.CLONE_NEWIPC,
	}
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start init in new namespaces: %w", err)
	}
	return cmd, nil
}

// Kill simulates a power cut: it takes the link down, so that no peer gets a connection
// reset, and then kills every process of the host at once. It does nothing if the host is
// off.
func (h *Host) Kill() error {
	if h.machine == nil {
		return nil
	}
	m := h.machine
	h.machine = nil
	if err := h.powerOff(m); err != nil {
		return fmt.Errorf("lab: kill %s: %w", h.name, err)
	}
	h.log.Info("host is off")
	return nil
}

func (h *Host) powerOff(m *machine) error {
	if m == nil {
		return nil
	}
	_ = h.lab.net.setLinkDown(h.number, true) // fails if the host has no link yet
	all := []error{m.init.Process.Kill()}
	if h.OnKill != nil {
		all = append(all, h.OnKill())
	}
	if h.frozen {
		all = append(all, h.freeze(false)) // frozen processes end only after they thaw
	}
	h.awaitEnd(m)
	_ = m.control.Close()
	<-m.down
	all = append(all, h.lab.net.disconnect(h.number))
	for _, c := range h.lab.cgroups {
		all = append(all, c.remove(h.lab.name, h.name))
	}
	return errors.Join(all...)
}

// awaitEnd waits until the processes of a killed host have ended. Its init ends last, after the parent of each process has collected
// it. The parent of a process from EnterCommand is outside of the host, and its user can have stopped it. So an empty cgroup is enough.
func (h *Host) awaitEnd(m *machine) {
	ended := make(chan struct{})
	go func() { // ends at the latest when that parent continues
		_ = m.init.Wait() // the expected error is "killed"
		close(ended)
	}()
	for {
		select {
		case <-ended:
			return
		case <-time.After(time.Second):
			if h.lab.cgroups[0].empty(h.lab.name, h.name) {
				return
			}
		}
	}
}

// Pause freezes every process of the host until Resume, like a paused virtual machine.
func (h *Host) Pause() error { return h.freeze(true) }

// Paused reports whether the host is between Pause and Resume.
func (h *Host) Paused() bool { return h.frozen }

// Resume undoes Pause.
func (h *Host) Resume() error { return h.freeze(false) }

func (h *Host) freeze(stop bool) error {
	some := false
	for _, c := range h.lab.cgroups {
		did, err := c.freeze(h.lab.name, h.name, stop)
		if err != nil {
			return fmt.Errorf("lab: freeze %s: %w", h.name, err)
		}
		some = some || did
	}
	if !some {
		return fmt.Errorf("lab: freeze %s: this machine has no freezer cgroup", h.name)
	}
	h.frozen = stop
	return nil
}

// WhileFrozen calls f while the host's processes are frozen outside the kernel.
func (h *Host) WhileFrozen(f func() error) error {
	if h.machine == nil || h.frozen {
		return f()
	}
	err := h.Pause()
	if err == nil {
		err = h.awaitFrozen()
	}
	if err == nil {
		err = f()
	}
	return errors.Join(err, h.Resume())
}

func (h *Host) awaitFrozen() error {
	const tries, rest = 5000, time.Millisecond
	for range tries {
		for _, c := range h.lab.cgroups {
			if still, err := c.frozen(h.lab.name, h.name); err != nil || still {
				return err
			}
		}
		time.Sleep(rest)
	}
	return fmt.Errorf("its processes are not frozen after %v", tries*rest)
}

// Unplug takes the host's link down until Plug. Its processes continue to run.
func (h *Host) Unplug() error { return h.lab.net.setLinkDown(h.number, true) }

// Plug undoes Unplug.
func (h *Host) Plug() error { return h.lab.net.setLinkDown(h.number, false) }

// bootID returns a random id in the format of the kernel's boot ids.
func bootID() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // never fails
	return fmt.Sprintf("%x-%x-%x-%x-%x", b[:4], b[4:6], b[6:8], b[8:10], b[10:])
}

// socketPair returns the two ends of a control socket.
func socketPair() (*net.UnixConn, *os.File, error) {
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, nil, fmt.Errorf("control socket: %w", err)
	}
	near, far := os.NewFile(uintptr(fds[0]), "control"), os.NewFile(uintptr(fds[1]), "control")
	defer near.Close()
	conn, err := net.FileConn(near)
	if err != nil {
		return nil, nil, errors.Join(fmt.Errorf("control socket: %w", err), far.Close())
	}
	return conn.(*net.UnixConn), far, nil
}
