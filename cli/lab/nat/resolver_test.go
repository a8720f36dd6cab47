package nat

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestHostsGetTheServersThatTheyCanReach(t *testing.T) {
	t.Parallel()
	const stub = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch lan\n"
	for name, tt := range map[string]struct{ etc, resolved, want string }{
		"a plain file":       {"# by DHCP\nsearch a b\nnameserver 192.0.2.1\n", "nameserver 192.0.2.9\n", "nameserver 192.0.2.1\nsearch a b\n"},
		"systemd's cache":    {stub, "nameserver 192.0.2.9\nsearch lan\n", "nameserver 192.0.2.9\nsearch lan\n"},
		"only a local cache": {stub, "", ""},
		"only IPv6":          {"nameserver 2001:db8::1\n", "", ""},
		"some of each":       {"nameserver ::1\nnameserver 0.0.0.0\nnameserver x\nnameserver\n;nameserver 192.0.2.2\nnameserver 192.0.2.1 # LAN", "", "nameserver 192.0.2.1\n"},
		"saved on Windows":   {"\ufeffnameserver 192.0.2.1\r\n\r\noptions ndots:2\r\n", "", "nameserver 192.0.2.1\noptions ndots:2\n"},
	} {
		root := fstest.MapFS{"etc/resolv.conf": {Data: []byte(tt.etc)}}
		if tt.resolved != "" {
			root["run/systemd/resolve/resolv.conf"] = &fstest.MapFile{Data: []byte(tt.resolved)}
		}
		if got := Resolver(root); got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

func FuzzResolver(f *testing.F) {
	f.Add("nameserver 127.0.0.53\nnameserver 192.0.2.1\nsearch lan\n")
	f.Fuzz(func(t *testing.T, conf string) {
		got := forHosts(conf)
		if again := forHosts(got); again != got || strings.Contains("\n"+got, "\nnameserver 127.") {
			t.Errorf("forHosts(%q) = %q, and of that %q; want the same, without a loopback address", conf, got, again)
		}
	})
}
