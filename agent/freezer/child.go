package freezer

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/detached"
)

// A program that contains this package is also the detached process. Its arguments are childCommand, the limit and the cgroups.
// On the socket childSocket, the process reports that it is ready, the daemon lets it begin, and the process reports that all
// cgroups are frozen. Each of these messages is proceed, or the text of an error.
const (
	childCommand = "freeze-containers"
	childSocket  = 3
	proceed      = "proceed"
)

const (
	// startTimeout limits the start of the process. After it, the pause fails before it has begun.
	startTimeout = 20 * time.Second
	// pollInterval is the time between two looks at cgroups that do not stand yet.
	pollInterval = time.Millisecond
	// pollsPerAttempt is the number of looks after which a cgroup of version 1 is thawed for a moment. One of its processes
	// can wait in the kernel for a frozen one.
	pollsPerAttempt = 1000
)

func init() {
	if len(os.Args) < 3 || os.Args[1] != childCommand {
		return
	}
	conn := os.NewFile(childSocket, "daemon")
	if err := runChild(conn, os.Args[2], os.Args[3:]); err != nil {
		_, _ = conn.WriteString(err.Error()) // the daemon may have ended
		os.Exit(1)
	}
	os.Exit(0)
}

// runChild keeps cgroups frozen until the limit or the end of the daemon.
func runChild(conn *os.File, limitText string, links []string) error {
	limit, err := time.ParseDuration(limitText)
	if err != nil {
		return err
	}
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-1000"), 0) // some hosts refuse it
	if err := exchange(conn); err != nil {
		return err
	}
	var groups []cgroup
	for _, link := range links {
		groups = append(groups, cgroup(link))
	}
	defer thaw(groups) //nolint:errcheck // a daemon repeats it, and reports the error
	deadline := time.Now().Add(limit)
	if frozen, err := freezeAll(conn, slices.Clone(groups), deadline); !frozen {
		return err
	}
	if _, err := conn.WriteString(proceed); err != nil {
		return err
	}
	daemonLasts(conn, deadline)
	return nil
}

// freezeAll reports whether all cgroups stand before the deadline and the end of the daemon.
func freezeAll(conn *os.File, groups []cgroup, deadline time.Time) (bool, error) {
	for poll := 1; time.Now().Before(deadline); poll++ {
		for _, g := range groups {
			set := g.freeze
			if poll%pollsPerAttempt == 0 && g.isV1() {
				set = g.thaw
			}
			if err := set(); err != nil {
				return false, fmt.Errorf("a container has just ended, or the kernel has no cgroup freezer: %w", err)
			}
		}
		if groups = slices.DeleteFunc(groups, cgroup.isFrozen); len(groups) == 0 {
			return true, nil
		}
		if !daemonLasts(conn, time.Now().Add(pollInterval)) {
			break
		}
	}
	return false, nil
}

// daemonLasts waits until a time, and returns false as soon as the daemon ends.
func daemonLasts(conn *os.File, until time.Time) bool {
	for {
		left := unix.NsecToTimespec(max(0, time.Until(until).Nanoseconds()))
		n, err := unix.Ppoll([]unix.PollFd{{Fd: int32(conn.Fd()), Events: unix.POLLIN}}, &left, nil)
		if !errors.Is(err, unix.EINTR) {
			return n == 0 && err == nil
		}
	}
}

// exchange sends proceed and waits for the answer.
func exchange(conn *os.File) error {
	if _, err := conn.WriteString(proceed); err != nil {
		return ErrInterrupted
	}
	return receive(conn)
}

func receive(conn *os.File) error {
	message := make([]byte, 1<<10)
	n, err := conn.Read(message)
	switch {
	case err != nil:
		return ErrInterrupted
	case string(message[:n]) != proceed:
		return errors.New(string(message[:n]))
	}
	return nil
}

// A child is the detached process as the daemon sees it.
type child struct {
	process *detached.Process
	conn    *os.File
}

// start starts the process and waits until it is ready, so that its start is no part of the pause.
func (f Freezer) start(ctx context.Context, groups []cgroup, limit time.Duration) (*child, error) {
	pair, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_SEQPACKET|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	err = unix.SetNonblock(pair[0], true) // for the deadline
	c, theirs := &child{conn: os.NewFile(uintptr(pair[0]), "freezer")}, os.NewFile(uintptr(pair[1]), "daemon")
	args := []string{childCommand, limit.String()}
	for _, g := range groups {
		args = append(args, string(g))
	}
	if err == nil {
		c.process, err = detached.Command{
			Path: "/proc/self/exe", Args: args, Dir: "/", OutputFile: os.DevNull, CgroupPath: f.CgroupPath, Files: []*os.File{theirs},
		}.Start()
	}
	_ = theirs.Close() // only the process keeps it open
	if err != nil {
		return nil, errors.Join(err, c.conn.Close())
	}
	ctx, stop := context.WithTimeout(ctx, startTimeout)
	defer stop()
	defer context.AfterFunc(ctx, func() { _ = c.conn.SetReadDeadline(time.Now()) })()
	if err := receive(c.conn); err != nil {
		return nil, errors.Join(errors.New("the process that freezes containers did not start"), c.process.Kill(), c.conn.Close())
	}
	return c, nil
}

// freeze returns when all cgroups stand, or the process has ended.
func (c *child) freeze() error { return exchange(c.conn) }
