package spec_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	"github.com/skep-project/skep/internal/portspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// portText formats the ports of a service as "8080:80/tcp", with "host" after those in mode host.
func portText(svc *modelv1.ServiceSpec, tpl *modelv1.TaskTemplate) string {
	var out []string
	for mode, ports := range spec.PortsByMode(svc, tpl) {
		for _, p := range ports {
			out = append(out, strings.TrimSuffix(fmt.Sprintf("%d:%d/%s %s", p.GetPublished(), p.GetTarget(), portspec.ProtocolName(p.GetProtocol()), mode), " ingress"))
		}
	}
	return strings.Join(out, ", ")
}

func TestPublishedPortsAreReadInBothForms(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"8080:80":               "8080:80/tcp",
		"80":                    "0:80/tcp",
		":80":                   "0:80/tcp",
		"0:80":                  "0:80/tcp",
		" 8080 : 80 / UDP ":     "8080:80/udp",
		"80-81":                 "0:80/tcp, 0:81/tcp",
		"8000-8002:80-82/udp":   "8000:80/udp, 8001:81/udp, 8002:82/udp",
		"8000-8001:80":          "8000:80/tcp, 8001:80/tcp",
		"target=80,mode=host":   "0:80/tcp host",
		"target=80":             "0:80/tcp",
		"published=80,target=8": "80:8/tcp",
		" Target = 80, Published = 8080, Protocol = UDP, Mode = Host ": "8080:80/udp host",
		"published=8000-8001,target=80-81,mode=host":                   "8000:80/tcp host, 8001:81/tcp host",
		`"target=80",mode=ingress`:                                     "0:80/tcp",
	} {
		svc, tpl, err := spec.Create(flagList{"publish=" + text}, host, []string{"alpine"})
		if got := portText(svc, tpl); err != nil || got != want {
			t.Errorf("--publish %q: got %q, %v; want %q", text, got, err, want)
		}
	}
	svc, tpl, err := spec.Create(flagList{"publish=8081:81", "publish=8080:80", "publish=8081:81"}, host, []string{"alpine"})
	if got := portText(svc, tpl); err != nil || got != "8080:80/tcp, 8081:81/tcp" {
		t.Errorf("a repeated port: got %q, %v; want each port once and sorted", got, err)
	}
}

func TestUpdateRemovesAndThenAddsPorts(t *testing.T) {
	t.Parallel()
	const all = "80:8080/tcp, 81:8080/tcp, 30005:90/tcp, 53:53/udp, 7000:70/tcp host, 7001:71/tcp host"
	for _, tt := range []struct {
		name string
		line flagList
		want string
		warn string
	}{
		{"nothing changes without a flag", flagList{"force"}, all, ""},
		{"by target port", flagList{"publish-rm=8080"}, "30005:90/tcp, 53:53/udp, 7000:70/tcp host, 7001:71/tcp host", ""},
		{"one of two published ports", flagList{"publish-rm=81:8080"}, "80:8080/tcp, 30005:90/tcp, 53:53/udp, 7000:70/tcp host, 7001:71/tcp host", ""},
		{"ports in mode host too", flagList{"publish-rm=70"}, "80:8080/tcp, 81:8080/tcp, 30005:90/tcp, 53:53/udp, 7001:71/tcp host", ""},
		{"a range", flagList{"publish-rm=7000-7001:70-71"}, "80:8080/tcp, 81:8080/tcp, 30005:90/tcp, 53:53/udp", ""},
		{"only the given mode", flagList{"publish-rm=target=70,mode=ingress"}, all, "--publish-rm target=70,mode=ingress: the service publishes no such port"},
		{"only the given protocol", flagList{"publish-rm=53/tcp"}, all, "--publish-rm 53/tcp: the service publishes no such port"},
		{"one of two published ports again", flagList{"publish-rm=82:8080"}, all, "--publish-rm 82:8080: the service publishes no such port"},
		{"a replacement again", flagList{"publish-rm=81", "publish-add=81:8080"}, all, "--publish-rm 81: the service publishes no such port"},
		{"a port that does not exist", flagList{"publish-rm=1"}, all, "--publish-rm 1: the service publishes no such port"},
		{"a replacement", flagList{"publish-rm=8080", "publish-add=80:8080", "publish-add=published=82,target=82,mode=host"},
			"80:8080/tcp, 30005:90/tcp, 53:53/udp, 82:82/tcp host, 7000:70/tcp host, 7001:71/tcp host", ""},
		{"a port that the managers have chosen stays", flagList{"publish-add=90"}, all, ""},
		{"a chosen port beside a given one", flagList{"publish-add=8080"}, "0:8080/tcp, " + all, ""},
	} {
		warning := ""
		h := host
		h.Warn = func(text string) { warning = text }
		svc, tpl := base()
		tcp, udp := modelv1.PortProtocol_PORT_PROTOCOL_TCP, modelv1.PortProtocol_PORT_PROTOCOL_UDP
		svc.Ports = []*modelv1.PublishedPort{{Published: 80, Target: 8080, Protocol: tcp}, {Published: 81, Target: 8080, Protocol: tcp},
			{Published: 30005, Target: 90, Protocol: tcp}, {Published: 53, Target: 53, Protocol: udp}}
		tpl.HostPorts = []*modelv1.PublishedPort{{Published: 7000, Target: 70, Protocol: tcp}, {Published: 7001, Target: 71, Protocol: tcp}}
		newSvc, newTpl, err := spec.Update(tt.line, h, svc, tpl)
		if newTpl == nil {
			newTpl = tpl
		}
		if got := portText(newSvc, newTpl); err != nil || got != tt.want || warning != tt.warn {
			t.Errorf("%s: got %q, warning %q, %v; want %q, warning %q", tt.name, got, warning, err, tt.want, tt.warn)
		}
	}
}

func TestARemovalThatWouldLeaveWhatItNamesFails(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{
		"publish-rm=81":              "--publish-rm 81:8080/tcp",
		"publish-rm=79-82":           "--publish-rm 81:8080/tcp",
		"publish-rm=81:81":           "--publish-rm 81:8080/tcp",
		"publish-rm=71:7001":         "--publish-rm 7001:71/tcp",
		"publish-rm=8080":            "--publish-rm 8080:90/tcp",
		"publish-rm=53":              "--publish-rm 5353:53/udp",
		"publish-rm=5353/udp":        "--publish-rm 5353:53/udp",
		"publish-rm=7001-7002:70-71": "--publish-rm 7001:71/tcp",
		"mount-rm=/a":                "--mount-rm /x",
		"mount-rm=/x/":               "--mount-rm /x",
		"secret-rm=password":         "--secret-rm db",
		"config-rm=/etc/app.conf":    "--config-rm app",
		"device-rm=/dev/modem":       "--device-rm /dev/ttyUSB0",
	} {
		svc, tpl := base()
		svc.Ports = []*modelv1.PublishedPort{{Published: 81, Target: 8080}, {Published: 8080, Target: 90}, {Published: 5353, Target: 53, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_UDP}}
		tpl.HostPorts = []*modelv1.PublishedPort{{Published: 7001, Target: 71}}
		tpl.Secrets = []*modelv1.FileReference{{Name: "db", Target: "/run/secrets/password"}}
		tpl.Configs = []*modelv1.FileReference{{Name: "app", Target: "/etc/app.conf"}}
		tpl.Container.Devices = []*modelv1.Device{{Source: "/dev/ttyUSB0", Target: "/dev/modem"}}
		_, _, err := spec.Update(flagList{flag}, host, svc, tpl)
		if refusal, ok := errors.AsType[*iostreams.Error](err); !ok || !strings.HasSuffix(refusal.Hint, want) {
			t.Errorf("--%s: error %#v, want one whose hint is %s", flag, err, want)
		}
		if _, _, err := spec.Update(flagList{flag, strings.Replace(want[2:], " ", "=", 1)}, host, svc, tpl); err != nil {
			t.Errorf("--%s with %s: %v", flag, want, err)
		}
	}
}

func TestTheReplacementOfASecretAtItsOwnNameCanBeRepeated(t *testing.T) {
	t.Parallel()
	svc, tpl := base()
	tpl.Secrets = []*modelv1.FileReference{{Name: "db2", Target: "db"}}
	if _, _, err := spec.Update(flagList{"secret-rm=db", "secret-add=source=db2,target=db"}, host, svc, tpl); err != nil {
		t.Error(err)
	}
}

func TestAPortInModeHostThatTheManagersHaveChosenStays(t *testing.T) {
	t.Parallel()
	svc, tpl := base()
	tpl.HostPorts = []*modelv1.PublishedPort{{Published: 30006, Target: 72, Protocol: modelv1.PortProtocol_PORT_PROTOCOL_TCP}}
	_, next, err := spec.Update(flagList{"publish-add=target=72,mode=host"}, host, svc, tpl)
	if err != nil || next != nil {
		t.Errorf("template %v, %v; want no change", next, err)
	}
}
