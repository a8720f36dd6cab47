package portspec

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestFromIsStoredInOneFormOrRefusedWithTheReason(t *testing.T) {
	t.Parallel()
	for list, want := range map[string]string{
		"fd00:0::/8, 10.0.0.1/32,10.0.0.0/8,10.0.0.1": "10.0.0.0/8 10.0.0.1 fd00::/8",
		"all,all":                    "all",
		"0.0.0.0/0,::/0":             "0.0.0.0/0 ::/0",
		"":                           `from "": want an IP address`,
		"10.0.0.1,":                  `from "": want an IP address`,
		"10.0.0.1 2":                 "want an IP address",
		"office.example":             "want an IP address",
		"fe80::1%eth0":               "want an IP address",
		"10.0.0.1 } ; flush ruleset": "want an IP address",
		"::ffff:10.0.0.1":            "want the IPv4 address in its usual form",
		"192.168.7.5/24":             "want 192.168.7.5 for one address, or 192.168.7.0/24 for the range",
		"all,10.0.0.1":               "both all and addresses",
		strings.Repeat("::1,", 100):  "101 addresses and ranges: at most 100",
	} {
		from, err := NormalizeFrom(SplitFrom(list))
		if got := strings.Join(from, " "); err == nil && got != want || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %q, %v; want %q", list, got, err, want)
		}
	}
}

func FuzzFrom(f *testing.F) {
	f.Add("192.168.7.0/24,::1")
	f.Add("all")
	f.Fuzz(func(t *testing.T, list string) {
		from, err := NormalizeFrom(SplitFrom(list))
		if err != nil {
			return
		}
		if again, err := NormalizeFrom(from); len(from) == 0 || !slices.Equal(again, from) {
			t.Errorf("%q became %q, and then %q, %v; want the same clients, and at least one", list, from, again, err)
		}
	})
}

// parse returns the ports in a text such as "80:8080 53:53@a", in which a is the value of from.
func parse(text string) (ports []*modelv1.PublishedPort) {
	for field := range strings.FieldsSeq(text) {
		numbers, from, limited := strings.Cut(field, "@")
		p := &modelv1.PublishedPort{}
		fmt.Sscanf(numbers, "%d:%d", &p.Published, &p.Target)
		if strings.HasSuffix(numbers, "/udp") {
			p.Protocol = modelv1.PortProtocol_PORT_PROTOCOL_UDP
		}
		if limited {
			p.From = []string{from}
		}
		ports = append(ports, p)
	}
	return ports
}

func format(ports []*modelv1.PublishedPort) string {
	var fields []string
	for _, p := range ports {
		fields = append(fields, strings.Join(append([]string{fmt.Sprintf("%d:%s", p.GetPublished(), targetOf(p))}, p.GetFrom()...), "@"))
	}
	return strings.Join(fields, " ")
}

func TestOnlyAnExplicitFromChangesTheClientsOfAPort(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, old, request, want string }{
		{"omitted", "1:80@a", "1:80", "1:80@a"},
		{"replaced", "1:80@a", "1:80@b", "1:80@b"},
		{"removed", "1:80@a", "1:80@all", "1:80"},
		{"another target", "1:80@a", "1:81", "1:81@a"},
		{"another published number", "1:80@a", "2:80", "2:80@a"},
		{"a number that the managers choose", "1:80@a", "0:80", "0:80@a"},
		{"a second port to the target", "1:80@a", "1:80 2:80", "1:80@a 2:80@a"},
		{"a second port with other clients", "1:80@a", "2:80 3:80@b", "2:80@a 3:80@b, refused"},
		{"a limited port beside an open one", "1:80", "1:80 2:80@a", "1:80 2:80@a, refused"},
		{"only one of two ports is opened", "1:80@a 2:80@a", "1:80@all 2:80", "1:80 2:80@a, refused"},
		{"the number goes to another target", "1:80@a", "1:81 2:80", "1:81@a 2:80@a"},
		{"the number goes to an open target", "1:80@a 2:81", "1:81 2:81", "1:81 2:81"},
		{"the target takes the number of an open port", "1:81 2:80@a", "1:80", "1:80@a"},
		{"the same, and the request opens it", "1:81 2:80@a", "1:80@all", "1:80"},
		{"another protocol", "1:80@a", "1:80/udp", "1:80/udp"},
		{"a chosen number with new clients", "30000:80@a", "0:80@b", "30000:80@b"},
	} {
		old, ports := parse(tt.old), parse(tt.request)
		KeepChosen(old, ports)
		LimitsOf(old).Keep(ports)
		LimitsOf(old).Remove(ports)
		got := format(ports)
		if mixedClientsFault(ports) != "" {
			got += ", refused"
		}
		if got != tt.want {
			t.Errorf("%s: got %s, want %s", tt.name, got, tt.want)
		}
	}
}

func TestAnEarlierRevisionGetsTheClientsOfNow(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ earlier, now, want string }{
		{"1:80 2:81", "1:80@a 2:81", "1:80@a 2:81"},
		{"1:80@a", "1:80@b", "1:80@b"},
		{"1:80@a", "1:80", "1:80"},
		{"1:80@a", "", "1:80@a"},
		{"1:80", "2:80@a", "1:80@a"},
		{"1:80@a", "2:80", "1:80"},
		{"1:80@a", "1:443", "1:80@a"},
		{"1:80@a", "1:443@b", "1:80@a"},
		{"1:80 2:80", "1:443@b", "1:80@b 2:80@b"},
	} {
		earlier := parse(tt.earlier)
		ports, differs := LimitsOf(parse(tt.now)).Apply(earlier)
		if got := format(ports); got != tt.want || differs != (got != tt.earlier) || format(earlier) != tt.earlier {
			t.Errorf("%s with %s: got %s, %t, and the argument is %s; want %s", tt.earlier, tt.now, got, differs, format(earlier), tt.want)
		}
	}
}

func TestRangesThatCoverAFamilyAdmitEveryone(t *testing.T) {
	t.Parallel()
	for from, want := range map[string]bool{
		"": true, "0.0.0.0/0": true, "10.0.0.1 ::/0": true, "0.0.0.0/1 10.0.0.0/8 128.0.0.0/1": true,
		"0.0.0.0/1 0.0.0.0/2 64.0.0.0/2": false, "0.0.0.0/1 8000::/1": false, "127.0.0.1": false,
	} {
		if got := AdmitsEveryone(&modelv1.PublishedPort{From: strings.Fields(from)}); got != want {
			t.Errorf("from %q: got %t, want %t", from, got, want)
		}
	}
}

func TestAChangeClosesAPortIfItCanRefuseAFormerClient(t *testing.T) {
	t.Parallel()
	port := func(published, target uint32, from ...string) []*modelv1.PublishedPort {
		return []*modelv1.PublishedPort{{Published: published, Target: target, From: from}}
	}
	udp := []*modelv1.PublishedPort{{Published: 80, Target: 8080, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}}
	for name, tt := range map[string]struct {
		old, next []*modelv1.PublishedPort
		want      bool
	}{
		"the same port":    {port(80, 8080), port(80, 8080), false},
		"a first port":     {nil, port(80, 8080, "10.0.0.1"), false},
		"one more port":    {port(80, 8080), slices.Concat(port(81, 8080), port(80, 8080)), false},
		"one more client":  {port(80, 8080, "10.0.0.1"), port(80, 8080, "10.0.0.1", "10.0.0.2"), false},
		"a wider range":    {port(80, 8080, "10.0.0.0/24", "10.1.0.1"), port(80, 8080, "10.0.0.0/8"), false},
		"a narrower range": {port(80, 8080, "10.0.0.0/8"), port(80, 8080, "10.0.0.0/24"), true},
		"a removed limit":  {port(80, 8080, "10.0.0.1"), port(80, 8080), false},
		"a removed port":   {port(80, 8080), nil, true},
		"another number":   {port(80, 8080), port(81, 8080), true},
		"another target":   {port(80, 8080), port(80, 8081), true},
		"another protocol": {port(80, 8080), udp, true},
		"a new limit":      {port(80, 8080), port(80, 8080, "10.0.0.1"), true},
		"one client fewer": {port(80, 8080, "10.0.0.1", "10.0.0.2"), port(80, 8080, "10.0.0.1"), true},
	} {
		if got := Closes(tt.old, tt.next); got != tt.want {
			t.Errorf("%s: got %v, want %v", name, got, tt.want)
		}
	}
}
