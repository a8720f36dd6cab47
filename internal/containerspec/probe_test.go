package containerspec

import (
	"net/url"
	"strings"
	"testing"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

func TestAProbeHasAPortAndAPathButNoHost(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"80": "HTTP 80/", "65535/a/b?c=%20&d": "HTTP 65535/a/b?c=%20&d",
		"": "", "0": "", "65536": "", "-1": "", "/up": "", "db:80/up": "", "http://db/up": "",
		"80/a b": "", "80/a\n": "", "80/\x7f": "", "80/ä": "", "80/%2": "", "80/#a": "", "80/" + strings.Repeat("a", maxProbePath): "",
	} {
		probe, err := ParseHTTPProbe(text)
		if got := DescribeCheck(&modelv1.HealthCheck{Probe: probe}); got != want || (err != nil) != (want == "") {
			t.Errorf("%.40q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzProbe(f *testing.F) {
	f.Add("8080/healthz?a=%20")
	f.Fuzz(func(t *testing.T, text string) {
		probe, err := ParseHTTPProbe(text)
		if err != nil {
			return
		}
		if _, err := url.ParseRequestURI(probe.GetHttpPath()); err != nil || strings.ContainsAny(probe.GetHttpPath(), " \r\n") {
			t.Errorf("%v does not fit into a request line: %v", probe, err)
		}
	})
}
