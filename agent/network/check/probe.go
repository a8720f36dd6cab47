package check

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/overlay"
	"github.com/skep-project/skep/agent/network/plan"
	"github.com/skep-project/skep/agent/network/state"
	"github.com/skep-project/skep/internal/id"
	"github.com/skep-project/skep/internal/phrase/hostfault"
)

const (
	// pings is how often a probe asks before it takes the other side for silent, and pingTimeout the
	// wait for each answer.
	pings       = 3
	pingTimeout = 500 * time.Millisecond
	// smallPing and ipHeader are sizes in bytes. A ping contains at least the header of ICMP.
	smallPing = 64
	ipHeader  = 20
	// maxProbes limits the tasks of a service to which one check sends pings.
	maxProbes = 16
)

// errNoContainer is the answer of a router to a ping for an address without a container.
var errNoContainer = errors.New("its container has ended")

// A probe sends pings from a container of this node to another one, whose kernel answers them. So the
// program in the container does not matter.
type probe struct {
	from, to id.ID
	address  netip.Addr // of to
	mtu      int        // of the container from
	// fault is the one to report if there is no answer. Its text is the name of the other side.
	fault fault
}

// Ping adds the faults that only packets show. It omits what has a fault already. namespace returns the path of a
// task's network namespace. A container that has ended is no fault of the network.
func (i *Inspection) Ping(namespace func(task id.ID) string, hasEnded func(task id.ID) bool) {
	var probes []probe
	if i.from == "" {
		probes = nodeProbes(i.state, i.want, i.faults)
	} else if reason, _ := firstFault(i.state, i.task, i.destination, i.faults); i.reason+reason == "" {
		probes = taskProbes(i.state, i.task, i.destination, i.want.Containers[i.task].MTU)
	}
	errs := make([]error, len(probes))
	var running sync.WaitGroup
	for n, p := range probes {
		running.Go(func() { errs[n] = p.run(namespace(p.from)) })
	}
	running.Wait()
	i.pinged = map[id.ID]bool{}
	for n, p := range probes {
		switch err := errs[n]; {
		case err == nil:
			i.pinged[p.to] = true
		case !errors.Is(err, errNoContainer) && !hasEnded(p.from) && !hasEnded(p.to):
			i.pinged[p.to], i.faults = true, append(i.faults, p.failure(err.Error()))
		case i.from == "":
		case hasEnded(p.from):
			i.reason = i.from + " is not running"
		default:
			i.faults = append(i.faults, p.failure("is not running"))
		}
	}
}

// failure returns the fault that says what is wrong with the other side.
func (p probe) failure(what string) fault {
	p.fault.text += " " + what
	return p.fault
}

// nodeProbes returns a probe for each node without a fault that shares a network with this one. want is
// the plan for s.
func nodeProbes(s *state.State, want plan.Objects, faults []fault) (probes []probe) {
	skipped := map[overlay.Number]bool{}
	for _, f := range faults {
		skipped[f.node] = skipped[f.node] || !f.outside && !f.ipv6 // pings use IPv4
	}
	if skipped[0] || skipped[otherNodes] { // this host is the reason if no node answers
		return nil
	}
	local := map[id.ID]id.ID{} // network → a task of this node
	for _, x := range slices.SortedFunc(maps.Keys(want.Containers), id.Compare) {
		for _, a := range s.Tasks.Get(x).Attachments {
			if !s.Networks[a.Network].Isolated {
				local[a.Network] = x
			}
		}
	}
	for x, t := range s.Tasks.All() {
		for _, a := range t.Attachments {
			if from, shared := local[a.Network]; shared && t.Ready && want.Connects(t.Node) && !skipped[t.Node] {
				probes = append(probes, probe{from, x, a.Address, want.Containers[from].MTU, fault{text: s.NodeName(t.Node), node: t.Node}})
				skipped[t.Node] = true // one container of it is enough
			}
		}
	}
	return probes
}

// taskProbes returns a probe from a task to each ready task of d, up to maxProbes.
func taskProbes(s *state.State, from id.ID, d destination, mtu int) (probes []probe) {
	for _, x := range readyTasks(s, d) {
		for _, a := range s.Tasks.Get(x).Attachments {
			shared := slices.ContainsFunc(s.Tasks.Get(from).Attachments, func(b state.Attachment) bool { return a.Network == b.Network })
			if shared && !s.Networks[a.Network].Isolated && x != from && len(probes) < maxProbes {
				probes = append(probes, probe{from, x, a.Address, mtu, fault{text: taskName(s, x), address: a.Address}})
			}
		}
	}
	return probes
}

// run returns what is wrong with the other side, nil if it answers pings of all sizes.
func (p probe) run(namespace string) error {
	if err := ping(namespace, p.address, smallPing); err != nil {
		return fmt.Errorf("%s to %s: %w", hostfault.NoPing, p.address, err)
	}
	if err := ping(namespace, p.address, p.mtu); err != nil {
		return fmt.Errorf("answers small packets, but none of %d bytes (%w): let all hosts send smaller ones with \"ctl swarm update --data-path-mtu BYTES\"", p.mtu, err)
	}
	return nil
}

// ping returns nil when an address has answered a packet of size bytes.
func ping(namespace string, to netip.Addr, size int) error {
	var c net.PacketConn
	err := netns.Do(namespace, func() (err error) {
		c, err = net.ListenPacket("ip4:icmp", "0.0.0.0")
		return err
	})
	if err != nil {
		return err
	}
	defer c.Close() //nolint:errcheck // it is only a socket
	request := echo(rand.Uint32(), size-ipHeader)
	for range pings {
		if err = c.SetDeadline(time.Now().Add(pingTimeout)); err != nil {
			return err
		}
		if _, err = c.WriteTo(request, &net.IPAddr{IP: to.AsSlice()}); err != nil {
			continue
		}
		if err = awaitEcho(c, request); err == nil || errors.Is(err, errNoContainer) {
			return err
		}
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		return errors.New("no answer")
	}
	return err
}

// awaitEcho returns when the answer to a request has arrived.
func awaitEcho(c net.PacketConn, request []byte) error {
	answer := make([]byte, len(request)+3*ipHeader) // package net reads the longest header, too
	for {
		n, _, err := c.ReadFrom(answer)
		if err != nil {
			return err
		}
		// An answer has the type 0, and the id and number of the request.
		if n == len(request) && answer[0] == 0 && string(answer[4:8]) == string(request[4:8]) {
			return nil
		}
		// The error "port unreachable" has the type 3 and the code 3. Its header is followed by the beginning of the request.
		const quoted = 8 + ipHeader
		if n >= quoted+8 && answer[0] == 3 && answer[1] == 3 && string(answer[quoted:quoted+8]) == string(request[:8]) {
			return errNoContainer
		}
	}
}

// echo returns an ICMP echo request. token distinguishes it from others.
func echo(token uint32, size int) []byte {
	b := make([]byte, size)
	b[0] = 8 // echo request
	binary.BigEndian.PutUint32(b[4:], token)
	sum := 8<<8 + token>>16 + token&0xffff
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(b[2:], ^uint16(sum))
	return b
}
