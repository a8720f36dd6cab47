package constraint

import "testing"

// FuzzParseSpread checks that the String of a parsed preference parses to the same value.
func FuzzParseSpread(f *testing.F) {
	for _, s := range []string{"node.labels.zone", "spread=engine.labels.a", "spread=", "node.labels.", "x"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, err := ParseSpread(s)
		if err != nil {
			return
		}
		if again, err := ParseSpread(got.String()); err != nil || again != got {
			t.Errorf("ParseSpread(%q) = %v, and of its String = %v, %v; want equal values", s, got, again, err)
		}
	})
}
