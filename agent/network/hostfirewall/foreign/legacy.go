package foreign

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The rules of legacy iptables are not part of nftables. This file reads and changes them with the programs that belong to them.

// legacyTimeout limits one call of iptables.
const legacyTimeout = 10 * time.Second

// A legacyFirewall is legacy iptables for one IP family.
type legacyFirewall struct {
	family  string
	tables  string // the file in /proc/net that lists its tables
	program string
	// The domain of a socket, and the level of its options.
	domain, level int
}

var legacyFirewalls = []legacyFirewall{
	{"ip", "ip_tables_names", "iptables-legacy", unix.AF_INET, unix.SOL_IP},
	{"ip6", "ip6_tables_names", "ip6tables-legacy", unix.AF_INET6, unix.SOL_IPV6},
}

func (f legacyFirewall) chain(name string) Chain {
	return Chain{Family: f.family, Table: "filter", Name: name, Legacy: f.program}
}

func (f legacyFirewall) forwardChain() Chain { return f.chain("FORWARD") }

// isInUse reports whether the host has the table filter. Any question about a missing table would create it.
func (f legacyFirewall) isInUse() (bool, error) {
	tables, err := f.tablesInUse()
	return slices.Contains(tables, "filter"), err
}

func (f legacyFirewall) tablesInUse() ([]string, error) {
	tables, err := os.ReadFile(filepath.Join("/proc/thread-self/net", f.tables))
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // the kernel can be without these tables
		return nil, fmt.Errorf("list the tables of legacy iptables: %w", err)
	}
	return strings.Fields(string(tables)), nil
}

// A LegacyLayout changes when a program adds or deletes a rule of legacy iptables, which has no generation as nftables does. It
// stays the same if only a policy changes, or if a rule is replaced by one of the same size.
type LegacyLayout [2]legacyTableInfo

// legacyTableInfo is struct ipt_getinfo of linux/netfilter_ipv4/ip_tables.h. It is the same for IPv6.
type legacyTableInfo struct {
	name [32]byte
	// layout has the hooks, the begin and the end of the chain of each, the number of rules and their size.
	layout [13]uint32
}

// ReadLegacyLayout costs a few system calls, and does not take the lock of iptables. The caller's thread is in the host's
// namespace.
func ReadLegacyLayout() (layout LegacyLayout) {
	for i, f := range legacyFirewalls {
		if used, _ := f.isInUse(); used { // AcceptLegacy reports errors
			layout[i] = f.tableInfo()
		}
	}
	return layout
}

// tableInfo describes the table filter. After an error, the result has only the name.
func (f legacyFirewall) tableInfo() (info legacyTableInfo) {
	const getInfo = 64 // IPT_SO_GET_INFO
	copy(info.name[:], "filter")
	socket, err := unix.Socket(f.domain, unix.SOCK_DGRAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return info
	}
	defer func() { _ = unix.Close(socket) }()
	size := uint32(unsafe.Sizeof(info))
	_, _, _ = unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(socket), uintptr(f.level), getInfo,
		uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	return info
}

// AcceptLegacy puts the rules in their place in legacy iptables. It returns the newest layout whose rules it has seen.
func (e Exception) AcceptLegacy(ctx context.Context) (checked LegacyLayout, err error) {
	for range maxAttempts { // the last time, there is normally nothing to change
		checked, err = ReadLegacyLayout(), nil
		for _, f := range legacyFirewalls {
			err = errors.Join(err, f.change(ctx, e, (*foreignTable).correction))
		}
		if ReadLegacyLayout() == checked {
			break
		}
	}
	return checked, err
}

// removeLegacy undoes the changes of AcceptLegacy.
func (e Exception) removeLegacy(ctx context.Context) error {
	var errs []error
	for _, f := range legacyFirewalls {
		if err := f.change(ctx, e, (*foreignTable).removal); !errors.Is(err, exec.ErrNotFound) { // then this package has changed nothing
			errs = append(errs, err)
		}
	}
	return errors.Join(errs...)
}

// change makes an edit in the table filter, as one transaction.
func (f legacyFirewall) change(ctx context.Context, e Exception, editOf func(*foreignTable) edit) error {
	table, err := f.read(ctx, e)
	if table == nil {
		return err
	}
	if commands := e.legacyCommands(editOf(table)); commands != "" {
		_, err = runLegacy(ctx, "*filter\n"+commands+"COMMIT\n", f.program+"-restore", "--noflush")
	}
	return err
}

// legacyCommands returns an edit in the syntax of iptables-restore.
func (e Exception) legacyCommands(c edit) string {
	var commands strings.Builder
	rule := func(d direction) string {
		return fmt.Sprintf("%s %s -m comment --comment %s -j ACCEPT", map[direction]string{fromLink: "-i", toLink: "-o"}[d], e.Link, e.Comment)
	}
	for _, chain := range c.clear {
		for _, r := range chain.own {
			fmt.Fprintf(&commands, "-D %s %s\n", chain.Name, rule(r.own))
		}
	}
	for _, at := range c.insert {
		for i, d := range []direction{fromLink, toLink} {
			fmt.Fprintf(&commands, "-I %s %d %s\n", at.chain.Name, at.index+i+1, rule(d))
		}
	}
	return commands.String()
}

// read returns the table filter, or nil if the host does not use it or after an error.
func (f legacyFirewall) read(ctx context.Context, e Exception) (*foreignTable, error) {
	if used, err := f.isInUse(); !used {
		return nil, err
	}
	out, err := runLegacy(ctx, "", f.program, "-S")
	if err != nil {
		return nil, err
	}
	return f.parse(out, e), nil
}

// parse reads the output of "iptables -S", which declares all chains before the first rule.
func (f legacyFirewall) parse(listing string, e Exception) *foreignTable {
	t := &foreignTable{}
	for _, words := range splitLegacyListing(listing) {
		if len(words) < 2 {
			continue
		}
		switch command, name := words[0], words[1]; {
		case command == "-P", command == "-N":
			c := t.addChain(f.chain(name))
			c.forwardHook = name == "FORWARD"
			c.policyDrop = c.forwardHook && slices.Contains(words, "DROP")
		case command == "-A" && t.byName[name] != nil:
			r := e.parseLegacyRule(words[2:], t)
			t.byName[name].add(r)
			if target := t.byName[r.target]; target != nil {
				target.references++
			}
		}
	}
	return t
}

// parseLegacyRule reads the options of a rule. An option that it does not know counts as a condition.
func (e Exception) parseLegacyRule(words []string, t *foreignTable) foreignRule {
	var rule ruleParts
	for ; len(words) >= 2; words = words[2:] {
		switch option, value := words[0], words[1]; {
		case option == "-j" && t.byName[value] == nil:
			rule.verdict = verdictOfTarget(value)
			return e.classify(rule) // the remaining options belong to the target
		case option == "-j":
			rule.verdict, rule.target = verdictJump, value
		case option == "-g":
			rule.verdict, rule.target = verdictGoto, value
		case option == "-i" && value == e.Link:
			rule.links = append(rule.links, fromLink)
		case option == "-o" && value == e.Link:
			rule.links = append(rule.links, toLink)
		case option == "-p":
			rule.hasProtocol, rule.excludesTCP = true, protocolNumber(value) != unix.IPPROTO_TCP
		case option == "-m":
			rule.addMatch(value, "")
		case option == "--comment":
			rule.comment = value
		case option == "--limit", option == "--limit-burst":
		default:
			rule.hasOther = true
			words = append([]string{""}, words...) // the option can be without a value, so skip only one word
		}
	}
	return e.classify(rule)
}

// splitLegacyListing returns the words of each line. iptables puts a text in double quotes unless it is one plain word, and then
// escapes quotes and backslashes. Such a text can contain line breaks.
func splitLegacyListing(listing string) (lines [][]string) {
	var words []string
	var word strings.Builder
	quoted, escaped := false, false
	for _, c := range listing {
		switch {
		case escaped:
			word.WriteRune(c)
			escaped = false
		case quoted && c == '\\':
			escaped = true
		case c == '"':
			quoted = !quoted
		case quoted, c != ' ' && c != '\n':
			word.WriteRune(c)
		default:
			words = append(words, word.String())
			word.Reset()
			if c == '\n' {
				lines, words = append(lines, words), nil
			}
		}
	}
	return lines
}

// runLegacy executes a program of iptables, which waits up to 5 seconds for other changes.
func runLegacy(ctx context.Context, input, program string, options ...string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, legacyTimeout)
	defer cancel()
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, append([]string{"-w", "5"}, options...)...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		first, _, _ := strings.Cut(strings.TrimSpace(stderr.String()), "\n")
		return "", fmt.Errorf("%s %s: %w: %.300s", program, strings.Join(options, " "), err, first)
	}
	return string(out), nil
}
