package servicespec

import (
	"strings"
	"testing"

	"github.com/containerd/errdefs"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// checkDNS returns the faults of a service with settings for name resolution.
func checkDNS(d *modelv1.DNSConfig) error {
	return check(func(_ *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) { tpl.Container.Dns = d })
}

func TestSettingsForNameResolutionAreChecked(t *testing.T) {
	t.Parallel()
	domains := strings.Fields("a.example b.example c.example d.example e.example f.example g.example")
	for _, tt := range []struct {
		dns  *modelv1.DNSConfig
		want string
	}{
		{&modelv1.DNSConfig{Nameservers: []string{"192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"}}, "4 name servers: at most 3"},
		{&modelv1.DNSConfig{Nameservers: []string{"dns.example.com"}}, `name server "dns.example.com": want its IPv4 or IPv6 address`},
		{&modelv1.DNSConfig{Nameservers: []string{"fe80::1%eth0\noptions x"}}, "want its IPv4 or IPv6 address"},
		{&modelv1.DNSConfig{Nameservers: []string{"0.0.0.0"}}, "want its IPv4 or IPv6 address"},
		{&modelv1.DNSConfig{Nameservers: []string{""}}, "want its IPv4 or IPv6 address"},
		{&modelv1.DNSConfig{Nameservers: []string{"127.0.0.11"}}, "name server 127.0.0.11: containers with networks always use it"},
		{&modelv1.DNSConfig{Search: domains}, "7 search domains: at most 6"},
		{&modelv1.DNSConfig{Search: []string{strings.Repeat("a", 230), "b.example"}}, "search domains: 240 characters, at most 238"},
		{&modelv1.DNSConfig{Search: []string{"a.example", "."}}, "it must be the only one"},
		{&modelv1.DNSConfig{Search: []string{"a.example b.example"}}, `search domain "a.example b.example": want a domain name`},
		{&modelv1.DNSConfig{Search: []string{"a..example"}}, `search domain "a..example": want a domain name`},
		{&modelv1.DNSConfig{Search: []string{"192.0.2.1"}}, `search domain "192.0.2.1": want a domain name`},
		{&modelv1.DNSConfig{Search: []string{""}}, `search domain "": want a domain name`},
		{&modelv1.DNSConfig{Options: []string{"ndots:2 rotate"}}, `DNS option "ndots:2 rotate": want one option without spaces`},
		{&modelv1.DNSConfig{Options: []string{"rotate\nnameserver"}}, "want one option without spaces"},
		{&modelv1.DNSConfig{Options: []string{""}}, "want one option without spaces"},
		{&modelv1.DNSConfig{Options: []string{strings.Repeat("a", 239)}}, "DNS options: 239 characters, at most 238"},
	} {
		if err := checkDNS(tt.dns); !errdefs.IsInvalidArgument(err) || !strings.Contains(err.Error(), "service web: ") || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%v: %v, want %q", tt.dns, err, tt.want)
		}
	}
	for _, d := range []*modelv1.DNSConfig{
		{Nameservers: []string{"127.0.0.53", "192.0.2.1", "2001:db8::53"}, Search: append(domains[:5], "corp_1.example."), Options: []string{"ndots:2", "no-aaaa"}},
		{Search: []string{"."}},
	} {
		if err := checkDNS(d); err != nil {
			t.Errorf("%v: %v, want no error", d, err)
		}
	}
}
