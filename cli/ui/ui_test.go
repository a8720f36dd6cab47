package ui

import (
	"bytes"
	"net/netip"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/skep-project/skep/cli/iostreams"
)

func TestInAnSSHSessionTheLinkComesWithItsTunnel(t *testing.T) {
	const direct, forwarded = "http://127.8.9.10:7777/login\n", "http://localhost:7777/login\n"
	host, _ := os.Hostname()
	for _, c := range []struct {
		env           map[string]string
		link, command string
	}{
		{nil, direct, ""},
		{map[string]string{"DISPLAY": ":0", "SSH_CONNECTION": "192.0.2.9 50000 192.0.2.1 22"}, direct, ""},
		{map[string]string{"USER": "root", "SSH_CONNECTION": "192.0.2.9 50000 192.0.2.1 22"}, forwarded, "ssh -N -L 7777:127.8.9.10:7777 root@192.0.2.1\n"},
		{map[string]string{"USER": "root", "SUDO_USER": "anna", "SSH_CONNECTION": "192.0.2.9 50000 192.0.2.1 2222"}, forwarded, "ssh -N -L 7777:127.8.9.10:7777 -p 2222 anna@192.0.2.1\n"},
		{map[string]string{"USER": "root", "SUDO_USER": "anna"}, forwarded, "ssh -N -L 7777:127.8.9.10:7777 anna@" + host + "\n"},
	} {
		var out, messages bytes.Buffer
		s := iostreams.Streams{Out: &out, Err: &messages, LookupEnv: func(name string) (string, bool) { return c.env[name], true }}.WithDefaults()
		newLinks(s, netip.MustParseAddrPort("127.8.9.10:7777")).first(t.Context(), "/login", false)
		if out.String() != c.link || !strings.Contains(messages.String(), c.command) || strings.Contains(messages.String(), "ssh") != (c.command != "") {
			t.Errorf("%v: got %q and %q, want %q and %q", c.env, &out, &messages, c.link, c.command)
		}
	}
}

func TestACertificateIsRenewedAfterHalfOfItsRemainingLife(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		if !awaitHalf(t.Context(), began.Add(8*time.Hour)) || time.Since(began).Round(time.Minute) != 4*time.Hour {
			t.Errorf("got %v, want 4h", time.Since(began))
		}
	})
}

func FuzzListen(f *testing.F) {
	for _, flag := range []string{"", "127.0.0.1:7777", "0.0.0.0:80", ":80", "[::1]:80", "localhost:80", "[::ffff:127.0.0.1]:80"} {
		f.Add(flag)
	}
	f.Fuzz(func(t *testing.T, flag string) {
		if address, err := listenAddress(flag); err == nil && !strings.HasPrefix(address.String(), "127.") {
			t.Errorf("--listen %q gives %s", flag, address)
		}
	})
}
