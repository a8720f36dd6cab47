// Package nftables brings the planned tables "skep" into the kernel.
//
// A [Firewall] is the tables of one network namespace. [Firewall.Apply] loads them with the program nft, and
// [Firewall.Change] changes single elements by netlink. [ReadTables] and [ReadCounters] read what the kernel has, and a
// [Subscription] tells when a program has changed rules. Package hostfirewall/foreign uses [Ask] and [Transaction] for the tables of other programs.
//
// Package plan decides what the tables contain, and package router when they change. Most functions act on the network
// namespace of the calling thread, see [netns.Do].
//
// Invariants:
//   - A change is one transaction for the tables of IPv4 and IPv6.
//   - Change fails if another program has changed any table since the last change.
package nftables

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/vishvananda/netlink/nl"
	"golang.org/x/sys/unix"

	"github.com/skep-project/skep/agent/network/netns"
	"github.com/skep-project/skep/agent/network/plan"
)

const (
	// nftTimeout limits one call of nft, which normally takes milliseconds.
	nftTimeout = 10 * time.Second
	// firstNftTimeout limits the first call of nft on a host. The kernel then loads about 20 modules,
	// which takes more than 10 seconds on a slow machine that has just booted.
	firstNftTimeout = 2 * time.Minute
)

// errNftTimeout says nothing about the rules: the host is too slow.
var errNftTimeout = errors.New("nft did not finish")

// errNftCrash has the usual cause: nft reads the sets of all tables, and crashes on those that a much newer version has created.
var errNftCrash = errors.New(`nft has crashed; if "nft list ruleset" crashes too, a newer nft has changed the rules, perhaps in a container: upgrade the package nftables`)

// A Firewall is the tables "skep" in one network namespace. The zero value does not know their content. Its methods must
// not be called concurrently.
type Firewall struct {
	loaded []plan.Ruleset // nil: unknown
	// generation of all tables in the namespace after the last change. Another value means that
	// a program has changed a table since.
	generation uint32
	socket     *tableSocket // for changes of single elements; nil: not open
	reloaded   bool         // see AfterReload
}

// Content returns the rules and elements that the tables have, in the order of the last Apply, or nil if they are not known.
// The caller must not change them.
func (f *Firewall) Content() []plan.Ruleset { return f.loaded }

// Generation returns the generation of the namespace's rules after the last change of the tables.
func (f *Firewall) Generation() uint32 { return f.generation }

// IsCurrent reports whether no program has changed a table since the last Apply. The caller's
// thread is in the namespace.
func (f *Firewall) IsCurrent() bool {
	now, err := ReadGeneration()
	return err == nil && f.loaded != nil && f.generation == now
}

// ApplyAfter is like Apply. A change by another program since the generation checked counts as one after Apply, so
// IsCurrent reports it.
func (f *Firewall) ApplyAfter(ctx context.Context, checked uint32, want ...plan.Ruleset) error {
	found, err := ReadGeneration()
	if err == nil {
		err = f.Apply(ctx, want...)
	}
	if err == nil && found != checked {
		f.generation = checked
	}
	return err
}

// Apply makes the tables contain want. A change is one transaction for all of them. The caller's
// thread is in the namespace.
func (f *Firewall) Apply(ctx context.Context, want ...plan.Ruleset) error {
	before, err := ReadGeneration()
	if err != nil {
		return err
	}
	if len(f.loaded) == len(want) && f.generation == before {
		commands := ""
		for i, r := range want {
			commands += changeCommands(f.loaded[i], r)
			f.reloaded = f.reloaded || f.loaded[i].Rules != r.Rules
		}
		if commands == "" {
			return nil
		}
		if err := runNft(ctx, commands); err == nil {
			f.loaded, f.generation = want, before+1
			return nil
		}
	}
	f.loaded, f.reloaded = nil, true
	if bad := replaceContent(ctx, want); bad != nil {
		if err := runNft(ctx, join(want, createCommands)); err != nil {
			return err
		}
	}
	f.loaded, f.generation = want, before+1
	return nil
}

// replaceContent gives the tables their rules and elements again, and deletes all other chains, such as the balancers of an
// earlier process. It fails if a table was made from other rules.
func replaceContent(ctx context.Context, want []plan.Ruleset) error {
	commands := join(want, replaceCommands)
	for _, r := range want {
		chains, err := Ask(familyNumber(r.Family), unix.NFT_MSG_GETCHAIN, unix.NFT_MSG_NEWCHAIN, unix.NLM_F_DUMP)
		if err != nil {
			return err
		}
		for _, c := range chains {
			name := StringOf(c[unix.NFTA_CHAIN_NAME])
			if StringOf(c[unix.NFTA_CHAIN_TABLE]) == "skep" && isUnplanned(r, name) {
				commands += deleteChain(r.Family, name)
			}
		}
	}
	return runNft(ctx, commands)
}

// familyNumber returns the kernel's number for "ip" or "ip6".
func familyNumber(family string) uint8 {
	if family == "ip6" {
		return unix.NFPROTO_IPV6
	}
	return unix.NFPROTO_IPV4
}

// AfterReload calls repair if Apply has loaded whole tables since the last repair that succeeded. Before such a load,
// packets can have passed without the rules.
func (f *Firewall) AfterReload(repair func() error) error {
	if !f.reloaded {
		return nil
	}
	err := repair()
	f.reloaded = err != nil
	return err
}

// TryTables creates tables in the thread's namespace, which must be one that nothing else uses.
func TryTables(ctx context.Context, tables ...plan.Ruleset) error {
	return runNft(ctx, join(tables, createCommands))
}

// join returns the commands for all tables.
func join(tables []plan.Ruleset, commands func(plan.Ruleset) string) string {
	var b strings.Builder
	for _, r := range tables {
		b.WriteString(commands(r))
	}
	return b.String()
}

// Delete deletes the tables, also those that an earlier process has created. The caller's thread is in
// the namespace.
func (f *Firewall) Delete(ctx context.Context) error {
	f.loaded = nil
	f.CloseSocket()
	return errors.Join(deleteExisting(ctx, "ip", unix.AF_INET), deleteExisting(ctx, "ip6", unix.AF_INET6))
}

// deleteExisting deletes the table of a family if there is one. For a missing table, nft would fail on a
// kernel without the family.
func deleteExisting(ctx context.Context, family string, number uint8) error {
	tables, err := Ask(number, unix.NFT_MSG_GETTABLE, unix.NFT_MSG_NEWTABLE, unix.NLM_F_DUMP)
	if err != nil {
		return fmt.Errorf("list the nftables tables of family %s: %w", family, err)
	}
	if !slices.ContainsFunc(tables, func(a netns.Attributes) bool { return string(a[unix.NFTA_TABLE_NAME]) == "skep\x00" }) {
		return nil
	}
	return runNft(ctx, deleteTable(family))
}

// runNft executes nft commands as one transaction.
func runNft(ctx context.Context, commands string) error {
	return runNftWithin(ctx, nftTimeout, commands)
}

// runNftWithin executes nft commands as one transaction. It ends nft after the timeout.
func runNftWithin(ctx context.Context, timeout time.Duration, commands string) error {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(commands)
	out, err := cmd.CombinedOutput()
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return fmt.Errorf("%w within %v", errNftTimeout, timeout)
	}
	if hasCrashed(err) {
		return errNftCrash
	}
	if err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
		return fmt.Errorf("nft: %w: %.300s", err, first)
	}
	return nil
}

// hasCrashed reports whether err is that of a program that has ended with a segmentation fault.
func hasCrashed(err error) bool {
	exit, is := errors.AsType[*exec.ExitError](err)
	if !is {
		return false
	}
	status, is := exit.Sys().(syscall.WaitStatus)
	return is && status.Signal() == syscall.SIGSEGV
}

// ReadGeneration returns the number of changes to the nftables rules of the thread's namespace.
func ReadGeneration() (uint32, error) {
	answers, err := Ask(unix.AF_INET, unix.NFT_MSG_GETGEN, unix.NFT_MSG_NEWGEN, 0)
	if err != nil {
		return 0, fmt.Errorf("read the generation of nftables: %w", err)
	}
	for _, answer := range answers {
		if value := answer[unix.NFTA_GEN_ID]; len(value) == 4 {
			return binary.BigEndian.Uint32(value), nil
		}
	}
	return 0, errors.New("read the generation of nftables: the kernel's answer has none")
}

// Ask sends a request to nftables in the thread's namespace, and returns the answers of a kind.
// family selects the tables.
func Ask(family uint8, request, answer, flags int, with ...*nl.RtAttr) ([]netns.Attributes, error) {
	const subsystem = unix.NFNL_SUBSYS_NFTABLES << 8
	messages, err := netns.List(func() ([][]byte, error) {
		r := nl.NewNetlinkRequest(subsystem|request, flags)
		r.AddData(&nl.Nfgenmsg{NfgenFamily: family})
		for _, a := range with {
			r.AddData(a)
		}
		return r.Execute(unix.NETLINK_NETFILTER, uint16(subsystem|answer))
	})
	if err != nil {
		return nil, err
	}
	var all []netns.Attributes
	for _, message := range messages {
		if len(message) < nl.SizeofNfgenmsg {
			continue
		}
		a, err := netns.ParseAttributes(message[nl.SizeofNfgenmsg:])
		if err != nil {
			return nil, err
		}
		all = append(all, a)
	}
	return all, nil
}

type none = struct{}
