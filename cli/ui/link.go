package ui

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"os"
	"strings"

	"github.com/skep-project/skep/cli/browser"
	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/ui/view"
)

// links brings the links of the page to the user. Each is printed on standard output.
type links struct {
	streams *iostreams.Streams
	// origin is the beginning of each link. forward is the ssh command that it needs, or "".
	origin, forward string
}

func newLinks(s *iostreams.Streams, listener netip.AddrPort) links {
	session := strings.Fields(s.Getenv("SSH_CONNECTION")) // address and port of the client, and of the server
	if browser.HasDisplay(s.Getenv) || len(session) != 4 && s.Getenv("SUDO_USER") == "" {
		return links{streams: s, origin: "http://" + listener.String()}
	}
	host, _ := os.Hostname() // sudo hides the session
	port := ""
	if len(session) == 4 {
		if host = session[2]; session[3] != "22" {
			port = " -p " + view.Quote(session[3])
		}
	}
	if user := cmp.Or(s.Getenv("SUDO_USER"), s.Getenv("USER")); user != "" {
		host = user + "@" + host
	}
	return links{
		streams: s, origin: fmt.Sprintf("http://localhost:%d", listener.Port()),
		forward: fmt.Sprintf("ssh -N -L %d:%s%s %s", listener.Port(), listener, port, view.Quote(host)),
	}
}

// first prints the first link, and opens it in a browser if open is true and there is a display.
func (l links) first(ctx context.Context, path string, open bool) {
	if l.forward != "" {
		l.streams.Info("on your own machine, run: %s", l.forward)
	}
	l.streams.Info("serving the page until this command is interrupted; this link works once, for one minute:")
	l.print(path)
	if open && browser.HasDisplay(l.streams.Getenv) {
		l.open(ctx, l.origin+path)
	}
}

// again prints a link for a browser that has come without one that works.
func (l links) again(path string) {
	l.streams.Info("a browser has come without a link that works; here is a new one:")
	l.print(path)
}

func (l links) print(path string) {
	if err := l.streams.Println("%s%s", l.origin, path); err != nil {
		l.streams.Warn("print the link: " + err.Error())
	}
}

// open starts the user's browser.
func (l links) open(ctx context.Context, link string) {
	if err := browser.Open(ctx, link); err != nil {
		l.streams.Warn("open the link yourself, because no browser has started: " + err.Error())
	}
}
