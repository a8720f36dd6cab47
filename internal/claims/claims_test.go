package claims

import (
	"encoding/base64"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func token(payload string) string {
	return "e30." + base64.RawURLEncoding.EncodeToString([]byte(payload)) + ".c2ln"
}

func TestClaimsBecomeNamesWithTexts(t *testing.T) {
	t.Parallel()
	got, err := OfToken(token(`{"id": 12345678901234567890, "ok": true, "groups": ["a", 2, ["b"], {"c": "d"}], "none": null,
		"kubernetes.io": {"pod": {"name": "web"}}, "` + strings.Repeat("x", MaxName) + `": {"y": "too long"}}`))
	want := Set{"id": {"12345678901234567890"}, "ok": {"true"}, "groups": {"a", "2"}, "none": nil, "kubernetes.io.pod.name": {"web"}}
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("error %v, claims (-want +got):\n%s", err, diff)
	}
	if got.One("groups") != "" || got.One("ok") != "true" || !got.Has("none") || got.Has("other") {
		t.Errorf("One and Has are wrong for %v", got)
	}
}

func TestWhatIsNoTokenIsRefused(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"hunter2": "three parts", "a.!.c": "base64url", token(`[]`): "JSON object", token(`null`): "JSON object", token(`{} {}`): "JSON object",
		token(`{"a.b": "mine", "a": {"b": "theirs"}}`): "twice", strings.Repeat("a", MaxToken+1): "at most",
	} {
		if _, err := OfToken(text); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), text) {
			t.Errorf("%.50q: got %v, want %q without the input", text, err, want)
		}
	}
}

func FuzzOfToken(f *testing.F) {
	f.Add(`{"a": {"b": [1, "c"]}}`)
	f.Fuzz(func(t *testing.T, payload string) {
		set, _ := OfToken(token(payload))
		for name := range set {
			if len(name) > MaxName {
				t.Errorf("a name has %d bytes", len(name))
			}
		}
	})
}
