package portforward

import (
	"fmt"
	"strings"
	"testing"
)

func TestAMappingHasOneOrTwoPortsAndNoAddress(t *testing.T) {
	t.Parallel()
	const invalid = "want PORT or LOCAL:PORT"
	for args, want := range map[string]string{
		"80 15432:5432 0:81 :82": "[{80 80} {15432 5432} {0 81} {0 82}]",
		"80 80:81":               "given twice", "": "1 to 64 ports", strings.Repeat(":80 ", maxMappings+1): "1 to 64 ports",
		"0": invalid, "80:": invalid, "65536:80": invalid, "53/udp": invalid, "0.0.0.0:80:80": invalid, "80:db:80": invalid,
	} {
		if got := fmt.Sprint(parseMappings(strings.Fields(args))); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", args, got, want)
		}
	}
}

func FuzzMapping(f *testing.F) {
	f.Add("15432:5432")
	f.Fuzz(func(t *testing.T, text string) {
		m, ok := parseMapping(text)
		if again, valid := parseMapping(fmt.Sprintf("%d:%d", m.local, m.port)); ok && (!valid || again != m) {
			t.Errorf("%q is %v, and then %v", text, m, again)
		}
	})
}
