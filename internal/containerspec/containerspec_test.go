package containerspec

import "testing"

func TestCapabilityIgnoresCaseAndPrefix(t *testing.T) {
	t.Parallel()
	for name, known := range map[string]bool{"net_raw": true, "CAP_NET_RAW": true, "all": true, "BOGUS": false, "CAP_BOGUS": false, "": false} {
		if full, got := Capability(name); got != known {
			t.Errorf("Capability(%q) = %s, %v; want %v", name, full, got, known)
		}
	}
}
