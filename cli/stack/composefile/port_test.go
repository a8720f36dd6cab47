package composefile_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// mergedPorts returns the ports of the service web, sorted.
func mergedPorts(t *testing.T, files map[string]string) string {
	t.Helper()
	_, p := project(t, files, "PORT=8443")
	var all []string
	for _, port := range p.Services["web"].Ports {
		all = append(all, strings.TrimSpace(fmt.Sprintf("%s %s:%d/%s %s %d", port.HostIP, port.Published, port.Target, port.Protocol, port.Mode, len(port.Extensions))))
	}
	return strings.Join(slices.Sorted(slices.Values(all)), ", ")
}

func webWith(ports string) string { return "services: {web: {image: x, ports: " + ports + "}}" }

func TestALaterFileReplacesAPortInEachSpelling(t *testing.T) {
	t.Parallel()
	spellings := []string{
		`"8443:443"`, `"$PORT:8443"`, `"127.0.0.1:8443:443/tcp"`, `"127.0.0.1:8443:443", "[::1]:8443:443"`, `"8443-8443:443"`,
		`{target: 443, published: 8443, mode: host}`, `{target: 443, published: 8443, x-skep: {from: 192.0.2.0/24}}`,
		`{target: "444", published: $PORT, protocol: TCP}`,
	}
	for _, last := range spellings {
		want := mergedPorts(t, map[string]string{"a.yml": webWith("[" + last + "]")})
		for _, first := range spellings {
			for name, files := range map[string]map[string]string{
				"two files":   {"a.yml": webWith("[" + first + "]"), "b.yml": webWith("[" + last + "]")},
				"three files": {"a.yml": webWith("[" + last + "]"), "b.yml": webWith("[" + first + "]"), "c.yml": webWith("[" + last + "]")},
				"extends":     {"a.yml": "services: {base: {image: x, ports: [" + first + "]}, web: {extends: base, ports: [" + last + "]}}"},
			} {
				if got := mergedPorts(t, files); got != want {
					t.Errorf("%s, %s after %s: got %s, want %s", name, last, first, got, want)
				}
			}
		}
	}
}

func TestALaterFileKeepsThePortsThatItDoesNotPublishAgain(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ first, last, want string }{
		{`["53:53", "53:53/udp"]`, `["53:5353"]`, "53:53/udp ingress 0, 53:5353/tcp ingress 0"},
		{`["80-81:80-81"]`, `["81:90"]`, "80:80/tcp ingress 0, 81:90/tcp ingress 0"},
		{`[80]`, `[81]`, ":80/tcp ingress 0, :81/tcp ingress 0"},
		{`["80:80"]`, `["80:81", "80:82"]`, "80:81/tcp ingress 0, 80:82/tcp ingress 0"}, // stackspec refuses these
		{`["80:80", "90:90"]`, `!override ["80:81"]`, "80:81/tcp ingress 0"},
	} {
		if got := mergedPorts(t, map[string]string{"a.yml": webWith(tt.first), "b.yml": webWith(tt.last)}); got != tt.want {
			t.Errorf("%s after %s: got %s, want %s", tt.last, tt.first, got, tt.want)
		}
	}
}

func TestTheMergedFilesHaveOnlyTheLaterPort(t *testing.T) {
	t.Parallel()
	f, _ := project(t, map[string]string{"a.yml": webWith(`["80:1111"]`), "b.yml": webWith(`["80:2222"]`)})
	for _, variables := range []bool{false, true} {
		if text, err := f.Merged(t.Context(), variables); err != nil || strings.Contains(string(text), "1111") || !strings.Contains(string(text), "2222") {
			t.Errorf("with variables %v: got %s, %v; want only the target 2222", variables, text, err)
		}
	}
}
