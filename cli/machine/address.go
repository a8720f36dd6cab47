package machine

import (
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"

	"github.com/skep-project/skep/internal/lazy"
)

// The labels of a node that say how ssh reaches it. Whoever controls a manager controls them.
const (
	// addressLabel is USER@HOST:PORT, as the operator's ssh has resolved it. It works without that operator's configuration.
	addressLabel = "skep.ssh"
	// aliasLabel is the name that the operator has typed for HOST. It selects settings of ssh, such as a key or a jump host.
	aliasLabel = "skep.ssh.alias"
)

// An address is a destination for ssh. Without a user or port, the configuration of ssh decides. No part can be taken for an
// option, or has a character with a meaning for a shell: ssh puts the parts into commands such as ProxyCommand.
type address struct {
	user, host string
	port       uint16
}

var (
	hostPattern = lazy.Regexp(`^[A-Za-z0-9_][A-Za-z0-9._-]*$`)
	userPattern = lazy.Regexp(`^[A-Za-z0-9_][A-Za-z0-9._@-]*$`)

	errAddress = errors.New("want [USER@]HOST[:PORT]")
)

// maxName limits the names of hosts and users. A pattern with that count is slow to compile, at each start of ctl.
const maxName = 253

func isPlainName(text string) bool { return len(text) <= maxName && hostPattern().MatchString(text) }

func parseAddress(text string) (a address, err error) {
	if at := strings.LastIndexByte(text, '@'); at >= 0 {
		if a.user, text = text[:at], text[at+1:]; len(a.user) > maxName || !userPattern().MatchString(a.user) {
			return address{}, errAddress
		}
	}
	if host, port, err := net.SplitHostPort(text); err == nil {
		number, err := strconv.ParseUint(port, 10, 16)
		if err != nil || number == 0 {
			return address{}, errAddress
		}
		text, a.port = host, uint16(number)
	} else if strings.HasPrefix(text, "[") && strings.HasSuffix(text, "]") {
		text = text[1 : len(text)-1]
	}
	if ip, err := netip.ParseAddr(text); (err != nil || ip.Zone() != "") && !isPlainName(text) {
		return address{}, errAddress
	}
	a.host = text
	return a, nil
}

// String returns the text that parseAddress reads.
func (a address) String() string {
	text := a.host
	if a.port != 0 {
		text = net.JoinHostPort(a.host, strconv.Itoa(int(a.port)))
	}
	if a.user != "" {
		return a.user + "@" + text
	}
	return text
}

// args returns the last arguments of ssh before the command.
func (a address) args() (args []string) {
	if a.user != "" {
		args = append(args, "-l", a.user)
	}
	if a.port != 0 {
		args = append(args, "-p", strconv.Itoa(int(a.port)))
	}
	return append(args, "--", a.host)
}

// labelsOf returns the labels for a host that the operator has named typed, and that ssh has resolved.
func labelsOf(typed, resolved address) map[string]string {
	labels := map[string]string{addressLabel: resolved.String()}
	if typed.host != resolved.host {
		labels[aliasLabel] = typed.host
	}
	return labels
}

var plainWord = lazy.Regexp(`^[A-Za-z0-9_@%+=:,./-]+$`)

// quote returns a command line for a shell.
func quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, w := range words {
		if quoted[i] = w; !plainWord().MatchString(w) {
			quoted[i] = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}
