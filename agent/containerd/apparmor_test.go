package containerd

import (
	"strings"
	"testing"
)

func TestTheAppArmorProfileAllowsSignalsToStackedLabelsAndKeepsItsDenials(t *testing.T) {
	text, err := profileText()
	if err != nil {
		t.Fatal(err)
	}
	_, rules, _ := strings.Cut(text, "profile skep-default ")
	rules, rest, _ := strings.Cut(rules, "\n}")
	for _, rule := range []string{"signal (send,receive) peer=skep-default//&*,", "ptrace (trace,tracedby,read,readby) peer=skep-default//&*,", "deny mount,"} {
		if !strings.Contains(rules, rule) {
			t.Errorf("the profile lacks %q:\n%s", rule, text)
		}
	}
	if rest != "\n" {
		t.Errorf("got %q after the profile, want nothing", rest)
	}
}
