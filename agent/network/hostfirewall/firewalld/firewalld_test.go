package firewalld

import (
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/skep-project/skep/agent/network/networktest"
	"github.com/skep-project/skep/internal/testenv"
)

// The tests with a real firewalld are in integration/lab/hosts.

var testLink = RouterLink("/run/skep")

// newConfig returns the configuration of a new installation, with some zones replaced or added.
func newConfig(zones map[string]Zone) *Config {
	c := &Config{DefaultZone: "public", Policies: map[string]Policy{}, Zones: map[string]Zone{
		"public": {Target: targetDefault, Services: []string{"ssh"}}, trustedZone: {Target: targetAccept},
	}}
	for name, z := range zones {
		if c.Zones[name] = z; name == OwnZone {
			c.Policies[OwnPolicy] = Policy{Ingress: []string{OwnZone}, Egress: []string{anyZone}}
		}
	}
	return c
}

// apply makes a change as firewalld would.
func (c *Config) apply(x change) {
	z := c.Zones[x.zone]
	list := &z.RichRules
	if x.method == addInterface || x.method == removeInterface {
		list = &z.Interfaces
	}
	if *list = slices.DeleteFunc(slices.Clone(*list), func(v string) bool { return v == x.value }); strings.HasPrefix(x.method, "add") {
		*list = append(*list, x.value)
	}
	c.Zones[x.zone] = z
}

func TestTheLinkGetsTheRightZoneAndNeverOpensTheHost(t *testing.T) {
	t.Parallel()
	const description, operatorRule = descriptionPrefix + "/run/skep", `rule priority="32001" family="ipv4" source address="169.254.77.2" service name="http" accept`
	interim := Zone{Target: targetAccept, Interfaces: []string{"skep0+"}, RichRules: append(testLink.hostRules(newConfig(nil), trustedZone), operatorRule)}
	for name, tt := range map[string]struct {
		zones        map[string]Zone
		want, chosen string
	}{
		"before the first reload":          {want: trustedZone},
		"after a reload":                   {zones: map[string]Zone{OwnZone: {Description: description, Interfaces: []string{"skep0"}}}, want: OwnZone},
		"after a reload of a saved state":  {zones: map[string]Zone{OwnZone: {Description: description}, trustedZone: interim}, want: OwnZone},
		"the operator has chosen a zone":   {zones: map[string]Zone{"dmz": {Interfaces: []string{"skep0"}}, trustedZone: interim}, chosen: "dmz"},
		"the operator has used a pattern":  {zones: map[string]Zone{"dmz": {Interfaces: []string{"skep+"}}}, chosen: "dmz"},
		"the operator trusts the link":     {zones: map[string]Zone{trustedZone: {Target: targetAccept, Interfaces: []string{"skep0"}}}, chosen: trustedZone},
		"the operator has made the zone":   {zones: map[string]Zone{OwnZone: {Interfaces: []string{"skep0"}}}, chosen: OwnZone},
		"another zone has the same name":   {zones: map[string]Zone{OwnZone: {Interfaces: []string{"eth1"}}}, want: trustedZone},
		"a zone has the source of IPv4":    {zones: map[string]Zone{"dmz": {Sources: []string{"169.254.0.0/16"}}}, want: trustedZone, chosen: "dmz"},
		"the operator has changed trusted": {zones: map[string]Zone{trustedZone: {Target: "DROP"}}},
	} {
		c := newConfig(tt.zones)
		hadRule := slices.Contains(c.Zones[trustedZone].RichRules, operatorRule)
		zone, err := testLink.zoneIn(c)
		if isStuck := tt.want == "" && tt.chosen == ""; zone != tt.want || (err != nil) != isStuck {
			t.Errorf("%s: zone %q, %v; want %q", name, zone, err, tt.want)
		}
		for _, x := range testLink.changesFor(c, zone) {
			c.apply(x)
			closes := strings.Count(strings.Join(c.Zones[trustedZone].RichRules, "\n"), `" reject`) == len(testLink.Sources)
			if testLink.isIn(c, trustedZone) && !closes {
				t.Errorf("%s: after %v, containers reach all ports of the host", name, x)
			}
		}
		for _, z := range []string{OwnZone, trustedZone} {
			if has := testLink.mayUse(c, z) && len(testLink.removalFrom(z, c.Zones[z])) > 0; has != (z == tt.want) {
				t.Errorf("%s: the zone %s is %+v; want the link only in %q", name, z, c.Zones[z], tt.want)
			}
		}
		if again := testLink.changesFor(c, zone); len(again) > 0 || c.ChosenZone(testLink) != tt.chosen {
			t.Errorf("%s: further changes %v and the chosen zone %q; want none and %q", name, again, c.ChosenZone(testLink), tt.chosen)
		}
		if hadRule && !slices.Contains(c.Zones[trustedZone].RichRules, operatorRule) {
			t.Errorf("%s: the rule of the operator is gone", name)
		}
	}
}

func TestContainersGetTheRulesOfTheDefaultZoneInTheirOrder(t *testing.T) {
	t.Parallel()
	ipv4 := Link{Name: testLink.Name, Sources: testLink.Sources[:1]}
	for name, tt := range map[string]struct {
		model Zone
		zone  string
		want  []string
	}{
		"ports in the zone trusted": {Zone{Target: targetDefault, Services: []string{"ssh"}, Ports: []Port{{"9100-9101", "tcp"}}}, trustedZone,
			[]string{"32699 reject", `32000 service name="ssh" accept`, `32000 port port="9100-9101" protocol="tcp" accept`, `32698 protocol value="icmp" accept`}},
		"a default zone that drops":   {Zone{Target: "DROP"}, trustedZone, []string{"32699 reject"}},
		"a default zone that accepts": {Zone{Target: targetAccept}, OwnZone, []string{"32699 accept"}},
		"types of ICMP": {Zone{Target: targetDefault, RichRules: []string{
			`rule icmp-type name="timestamp-request" drop`, `rule family="ipv4" icmp-type name="echo-request" drop`,
		}}, OwnZone, []string{`32000 icmp-type name="echo-request" drop`}},
		"rich rules": {Zone{Target: targetDefault, Services: []string{"ssh"}, RichRules: []string{
			`rule priority="5" service name="http" accept`,
			`rule family="ipv4" source NOT address="10.0.0.0/8" service name="ssh" drop`,
			`rule priority="-1" family="ipv4" source address="169.254.0.0/16" service name="dns" log prefix="a drop b" accept`,
			`rule family="ipv4" source address="10.0.0.0/8" service name="mysql" accept`,
			`rule source ipset="admins" accept`,
			`rule family="ipv6" service name="ftp" accept`,
			`rule family="ipv4" masquerade`,
		}}, OwnZone, []string{`32001 service name="ssh" drop`, `32000 service name="dns" log prefix="a drop b" accept`, `32002 service name="ssh" accept`, `32003 service name="http" accept`}},
	} {
		var got []string
		for _, rule := range ipv4.hostRules(newConfig(map[string]Zone{"public": tt.model}), tt.zone) {
			got = append(got, strings.NewReplacer(`rule priority="`, "", `" family="ipv4" source address="169.254.77.2/32"`, "").Replace(rule))
		}
		if !slices.Equal(got, tt.want) {
			t.Errorf("%s: got %q; want %q", name, got, tt.want)
		}
	}
}

func TestTheLinkLeavesTheZoneTrustedIfAReloadWouldKeepItWithoutItsRules(t *testing.T) {
	t.Parallel()
	c := newConfig(map[string]Zone{trustedZone: {Target: targetAccept, Interfaces: []string{"skep0+"}}})
	c.RestoresLinks = true
	zone, err := testLink.zoneIn(c)
	if got, want := testLink.changesFor(c, zone), []change{{removeInterface, trustedZone, "skep0+"}}; err == nil || !slices.Equal(got, want) {
		t.Errorf("changes %v, %v; want %v and an error", got, err, want)
	}
}

func TestAChosenZoneNeedsAWayToTheDefaultRoute(t *testing.T) {
	t.Parallel()
	policy := func(from, to, target string, rules ...string) Policy {
		return Policy{Ingress: []string{from}, Egress: []string{to}, Zone: Zone{Target: target, RichRules: rules}}
	}
	const accept = `rule family="ipv4" source address="169.254.77.2" accept`
	alone := Zone{Interfaces: []string{"skep0"}}
	for name, tt := range map[string]struct {
		zone   Zone
		policy Policy
		passes bool
	}{
		"forwarding to a private link":   {zone: Zone{Forward: true, Interfaces: []string{"skep0", "wg0"}}},
		"forwarding to the uplink":       {zone: Zone{Forward: true, Interfaces: []string{"skep0", "eth0"}}, passes: true},
		"forwarding to all addresses":    {zone: Zone{Forward: true, Sources: []string{"0.0.0.0/0"}}, passes: true},
		"all addresses, no forwarding":   {zone: Zone{Sources: []string{"0.0.0.0/0"}}},
		"a source against spoofing":      {zone: Zone{Target: "DROP", Forward: true, Sources: []string{"169.254.0.0/16"}}},
		"a policy that rejects":          {alone, policy("internal", anyZone, "REJECT"), false},
		"a policy that continues":        {alone, policy(anyZone, anyZone, "CONTINUE"), false},
		"a policy to another zone":       {alone, policy(anyZone, "docker", targetAccept), false},
		"a policy to the host":           {alone, policy(anyZone, hostZone, targetAccept), false},
		"a policy to the uplink":         {alone, policy(anyZone, "public", targetAccept), true},
		"a policy with a rule":           {alone, policy("internal", anyZone, "CONTINUE", accept), true},
		"a policy for different sources": {alone, policy("internal", anyZone, "CONTINUE", strings.Replace(accept, "169.254", "10.0", 1)), false},
	} {
		c := newConfig(map[string]Zone{"internal": tt.zone})
		c.Uplinks, c.Policies["own"] = []string{"eth0"}, tt.policy
		if err := testLink.chosenObstacle(c); (err == nil) != tt.passes {
			t.Errorf("%s: %v; want packets to pass: %v", name, err, tt.passes)
		}
	}
}

func TestAnIpsetThatContainsTheLinkChoosesItsZone(t *testing.T) {
	t.Parallel()
	for entry, want := range map[string]string{
		"169.254.0.0/16": "drop", "169.254.77.2": "drop", "169.254.0.1-169.254.80.0": "drop", "fc00::/7": "drop",
		"192.0.2.0/24": "", "169.254.77.3-169.254.80.0": "", "169.254.0.0/16,tcp:25": "", "02:00:00:00:00:01": "",
	} {
		c := newConfig(map[string]Zone{"drop": {Target: "DROP", Sources: []string{"ipset:bogons"}}})
		c.Sets = map[string][]string{"bogons": {"10.0.0.0/8", entry}}
		if got, err := c.ChosenZone(testLink), testLink.chosenObstacle(c); got != want || (err != nil) != (want != "") {
			t.Errorf("with the entry %s: the zone %q, %v; want %q", entry, got, err, want)
		}
	}
}

func TestBeforeVersion2TheOwnPolicyAlsoForwardsTheSourcesOfAnotherZone(t *testing.T) {
	t.Parallel()
	c := newConfig(map[string]Zone{OwnZone: {Description: descriptionPrefix, Interfaces: []string{"skep0"}}, "drop": {Target: "DROP", Sources: []string{"169.254.0.0/16"}}})
	c.Policies[OwnPolicy] = Policy{Ingress: []string{OwnZone}, Egress: []string{anyZone}, Zone: Zone{Target: targetAccept}}
	for _, isOld := range []bool{false, true} {
		c.IsBeforeVersion2 = isOld
		if err := testLink.obstacle(c); (err == nil) != isOld {
			t.Errorf("before version 2: %v; got %v", isOld, err)
		}
	}
}

func TestTheIpsetsOfZonesAndRulesAreRead(t *testing.T) {
	t.Parallel()
	c := newConfig(map[string]Zone{"drop": {Sources: []string{"ipset:a", "192.0.2.1"}, RichRules: []string{`rule source NOT ipset="b" drop`}}})
	c.Policies["own"] = Policy{Zone: Zone{RichRules: []string{`rule source ipset="a" drop`, `rule source ipset="c" accept`}}}
	if got, want := c.usedSets(), []string{"a", "b", "c"}; !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

func TestAPolicyBlocksALinkIfItRefusesAllPacketsFirst(t *testing.T) {
	t.Parallel()
	policy := func(priority int32, from, to, target string, rules ...string) Policy {
		return Policy{Priority: priority, Ingress: []string{from}, Egress: []string{to}, Zone: Zone{Target: target, RichRules: rules}}
	}
	const accept = `rule family="ipv4" source address="169.254.77.2" accept`
	for name, tt := range map[string]struct {
		policy Policy
		blocks bool
	}{
		"all zones":                {policy(-1, anyZone, anyZone, "REJECT"), true},
		"the uplink":               {policy(5, OwnZone, "public", "DROP"), true},
		"an ipset with the source": {policy(-1, anyZone, anyZone, "CONTINUE", `rule source ipset="bogons" log prefix="a b" level="info" drop`), true},
		"a rule before the accept": {policy(-1, anyZone, anyZone, targetAccept, accept, `rule family="ipv4" reject type="icmp-host-prohibited"`), true},
		"after the own policy":     {policy: policy(policyPriority+1, anyZone, anyZone, "REJECT")},
		"from another zone":        {policy: policy(-1, "public", anyZone, "REJECT")},
		"to another zone":          {policy: policy(-1, anyZone, "dmz", "REJECT")},
		"to the host":              {policy: policy(-1, anyZone, hostZone, "REJECT")},
		"an allow list":            {policy: policy(-1, OwnZone, anyZone, "REJECT", accept)},
		"another ipset":            {policy: policy(-1, anyZone, anyZone, "CONTINUE", `rule source ipset="bans" drop`)},
		"some packets":             {policy: policy(-1, anyZone, anyZone, "CONTINUE", `rule service name="smtp" drop`, `rule family="ipv4" drop limit value="1/s"`)},
	} {
		c := newConfig(map[string]Zone{OwnZone: {Description: descriptionPrefix, Interfaces: []string{"skep0"}}})
		c.Policies[OwnPolicy], c.Policies["own"] = policy(policyPriority, OwnZone, anyZone, targetAccept), tt.policy
		c.Uplinks, c.Sets = []string{"eth0"}, map[string][]string{"bogons": {"169.254.0.0/16"}}
		if err := testLink.obstacle(c); (err != nil) != tt.blocks {
			t.Errorf("%s: %v; want an obstacle: %v", name, err, tt.blocks)
		}
	}
}

func TestTheUplinksAreTheLinksOfDefaultRoutes(t *testing.T) {
	testenv.Need(t, "ip")
	networktest.NeedKernel(t)
	const script = `for i in 1 2 3; do ip link add eth$i up type veth peer name peer$i; ip link set peer$i up; ip address add 10.0.$i.1/24 dev eth$i; done
		ip route add default nexthop via 10.0.1.2 nexthop via 10.0.3.2`
	if err := networktest.NewNamespace(t).Do(func() error {
		if err := exec.CommandContext(t.Context(), "sh", "-ec", script).Run(); err != nil {
			return err
		}
		got, err := readUplinks()
		if want := []string{"eth1", "eth3"}; !slices.Equal(got, want) {
			t.Errorf("uplinks %q; want %q", got, want)
		}
		return err
	}); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyOwnFilesThatNoPolicyNeedsAreRemoved(t *testing.T) {
	t.Parallel()
	const zone, policy, other = "zones/skep.xml", "policies/skep-out.xml", "policies/other.xml"
	file := func(owner, zone string) string {
		return `<policy><description>` + descriptionPrefix + owner + `</description><ingress-zone name="` + zone + `"/></policy>`
	}
	own := file("/run/skep", OwnZone)
	for name, tt := range map[string]struct {
		files map[string]string
		stay  []string
	}{
		"no firewalld":             {},
		"own files":                {map[string]string{zone: own, zone + ".old": "", policy: own, other: file("", "dmz")}, []string{other}},
		"files of another daemon":  {map[string]string{zone: file("/run/second", ""), policy: file("/run/second", OwnZone)}, []string{zone, policy}},
		"a policy of the operator": {map[string]string{zone: own, policy: own, other: file("", OwnZone)}, []string{zone, other}},
	} {
		dir := t.TempDir()
		for path, content := range tt.files {
			path = filepath.Join(dir, path)
			if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
				t.Fatal(err)
			}
		}
		if err := testLink.RemoveFiles(dir); err != nil {
			t.Errorf("%s: %v", name, err)
		}
		for path := range tt.files {
			if _, err := os.Stat(filepath.Join(dir, path)); errors.Is(err, fs.ErrNotExist) == slices.Contains(tt.stay, path) {
				t.Errorf("%s: %s: %v; want only %q to stay", name, path, err, tt.stay)
			}
		}
	}
}

func TestAMissingBusIsAnErrorOnlyBesideTheTableOfFirewalld(t *testing.T) {
	networktest.NeedKernel(t)
	t.Setenv("DBUS_SYSTEM_BUS_ADDRESS", "unix:path="+filepath.Join(t.TempDir(), "bus"))
	host, k := networktest.NewNamespace(t), Keeper{Link: testLink}
	for _, tt := range []struct {
		rules string
		want  error
	}{{"", nil}, {"table inet firewalld { chain filter_FORWARD { }; }", errNotRunning}, {"table ip filter { chain FORWARD_direct { }; }", nil}} {
		err := host.Do(func() error {
			if err := networktest.Nft(t.Context(), "flush ruleset\n"+tt.rules); err != nil {
				return err
			}
			if passed, status := k.Pass(t.Context()), k.Status(t.Context()); !errors.Is(passed, tt.want) || !errors.Is(status.Err, tt.want) {
				t.Errorf("%q: %v, and the status %v; want %v", tt.rules, passed, status.Err, tt.want)
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
