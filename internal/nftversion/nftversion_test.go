package nftversion

import "testing"

func TestNftablesMustBe106OrLater(t *testing.T) {
	for _, test := range []struct{ output, want string }{
		{"nftables v1.0.6 (Lester Gooch #5)\n", ""},
		{"nftables v1.1 (Name)\n", ""},
		{"nftables v2.0.0\n", ""},
		{"something else\n", ""},
		{"nftables v0.9.8 (E.D.S.)\n", "nftables 0.9.8 is too old for container networks: install version 1.0.6 or later"},
		{"nftables v1.0\n", "nftables 1.0 is too old for container networks: install version 1.0.6 or later"},
	} {
		got := ""
		if err := CheckOutput(test.output); err != nil {
			got = err.Error()
		}
		if got != test.want {
			t.Errorf("version %q: %q; want %q", test.output, got, test.want)
		}
	}
}
