package spec_test

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"

	"github.com/skep-project/skep/cli/iostreams"
	"github.com/skep-project/skep/cli/spec"
	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// flagList contains flags as "name=value". A repeated name makes a list.
type flagList []string

func (l flagList) all(name string) (out []string) {
	for _, f := range l {
		if k, v, _ := strings.Cut(f, "="); k == name {
			out = append(out, v)
		}
	}
	return out
}

func (l flagList) IsSet(name string) bool           { return len(l.all(name)) > 0 }
func (l flagList) StringSlice(name string) []string { return l.all(name) }
func (l flagList) Bool(name string) bool            { return l.IsSet(name) && l.String(name) != "false" }
func (l flagList) String(name string) string {
	if all := l.all(name); len(all) > 0 {
		return all[len(all)-1]
	}
	return ""
}

var host = spec.Host{
	LookupEnv: func(k string) (string, bool) {
		v, set := map[string]string{"HOME": "/root", "EMPTY": "", "LATIN": "M\xfcller"}[k]
		return v, set
	},
	ReadFile: func(name string, _ int) ([]byte, error) {
		if name == "env" {
			return []byte("# a comment\n\nFILE=1\nBOTH=file\nHOME\nABSENT\n"), nil
		}
		return nil, errors.New("open " + name + ": no such file")
	},
}

func TestCreateReadsEveryFlag(t *testing.T) {
	t.Parallel()
	svc, tpl, err := spec.Create(flagList{
		"name=web", "replicas=3", "label=a=1", "label=b", "container-label=c=2", "env-file=env", "env=BOTH=flag", "env=HOME", "env=NONE",
		"mount=type=tmpfs,target=/tmp,tmpfs-size=64m,tmpfs-mode=1770", "mount=type=bind,src=/a,dst=/b,ro,bind-propagation=rshared,bind-recursive=writable",
		"constraint=node.role == manager", "placement-pref=spread=node.labels.rack", "replicas-max-per-node=2",
		"limit-cpu=0.5", "limit-memory=64m", "limit-pids=10", "reserve-cpu=.25", "reserve-memory=32m",
		"restart-condition=on-failure", "restart-max-attempts=3", "restart-window=1m",
		"update-parallelism=0", "update-failure-action=rollback", "update-max-failure-ratio=0.2", "rollback-order=start-first", "update-wait=running", "rollback-wait=monitored", "endpoint-mode=dnsrr", "network=front",
		"user=nobody", "workdir=/w", "hostname={{.Service.Name}}", "read-only", "tty", "init", "cap-add=net_admin", "cap-drop=ALL",
		"stop-signal=SIGINT", "stop-grace-period=1m", "entrypoint=sh -c 'a b'", "ulimit=nofile=10:20", "sysctl=net.x=1", "group=staff",
		"host=db:192.0.2.7", "dns= 192.0.2.53", "dns=2001:DB8::0053", "dns=192.0.2.53", "dns-search=a.example", "dns-search=b.example ", "dns-option=ndots:2",
		"device=/dev/ttyUSB0:/dev/modem:RW", "device= nvidia.com/gpu=all ", "generic-resource=gpu=2", "generic-resource=license = 1", "memory-swap=16m", "memory-swappiness=0",
		"health-cmd=curl -f localhost || exit 1", "health-interval=10s", "health-timeout=2s", "health-retries=4", "health-start-period=1m", "health-start-interval=1s",
	}, host, []string{"alpine", "ping", "-c", "1"})
	if err != nil {
		t.Fatal(err)
	}
	wantSvc := &modelv1.ServiceSpec{
		Name: "web", Labels: map[string]string{"a": "1", "b": ""}, EndpointMode: modelv1.EndpointMode_ENDPOINT_MODE_DNSRR, MonitorsEachStep: true,
		Mode:    &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 3}},
		Restart: &modelv1.RestartPolicy{Condition: modelv1.RestartCondition_RESTART_CONDITION_ON_FAILURE, Delay: int64(5 * time.Second), MaxAttempts: 3, Window: int64(time.Minute)},
		Update: &modelv1.UpdateConfig{FailureAction: modelv1.FailureAction_FAILURE_ACTION_ROLLBACK, Monitor: int64(5 * time.Second),
			MaxFailureRatio: 0.2, Order: modelv1.UpdateOrder_UPDATE_ORDER_STOP_FIRST, Wait: modelv1.UpdateWait_UPDATE_WAIT_RUNNING},
		Rollback: &modelv1.UpdateConfig{Parallelism: 1, FailureAction: modelv1.FailureAction_FAILURE_ACTION_PAUSE, Monitor: int64(5 * time.Second),
			Order: modelv1.UpdateOrder_UPDATE_ORDER_START_FIRST, Wait: modelv1.UpdateWait_UPDATE_WAIT_MONITORED},
	}
	if diff := cmp.Diff(wantSvc, svc, protocmp.Transform()); diff != "" {
		t.Errorf("service differs (-want +got):\n%s", diff)
	}
	wantTpl := &modelv1.TaskTemplate{
		Container: &modelv1.ContainerSpec{
			Image: "alpine", Args: []string{"ping", "-c", "1"}, Command: []string{"sh", "-c", "a b"},
			Env:    []string{"FILE=1", "BOTH=flag", "HOME=/root"},
			Labels: map[string]string{"c": "2"}, User: "nobody", Dir: "/w", Hostname: "{{.Service.Name}}", ReadOnly: true, Tty: true, Init: true,
			CapAdd: []string{"CAP_NET_ADMIN"}, CapDrop: []string{"ALL"}, StopSignal: "SIGINT", StopGracePeriod: int64(time.Minute),
			Ulimits: []*modelv1.Ulimit{{Name: "nofile", Soft: 10, Hard: 20}}, Sysctls: map[string]string{"net.x": "1"},
			Groups: []string{"staff"}, Hosts: []string{"192.0.2.7 db"},
			Dns:     &modelv1.DNSConfig{Nameservers: []string{"192.0.2.53", "2001:db8::53"}, Search: []string{"a.example", "b.example"}, Options: []string{"ndots:2"}},
			Devices: []*modelv1.Device{{Source: "/dev/ttyUSB0", Target: "/dev/modem", Permissions: "rw"}, {Source: "nvidia.com/gpu=all"}},
			Health: &modelv1.HealthCheck{
				Test: []string{"CMD-SHELL", "curl -f localhost || exit 1"}, Interval: int64(10 * time.Second), Timeout: int64(2 * time.Second),
				Retries: 4, StartPeriod: int64(time.Minute), StartInterval: int64(time.Second),
			},
			Mounts: []*modelv1.Mount{
				{Type: modelv1.MountType_MOUNT_TYPE_TMPFS, Target: "/tmp", TmpfsSize: 64 << 20, TmpfsMode: 0o1770},
				{Type: modelv1.MountType_MOUNT_TYPE_BIND, Source: "/a", Target: "/b", ReadOnly: true, Propagation: "rshared", BindRecursion: modelv1.BindRecursion_BIND_RECURSION_WRITABLE},
			},
		},
		Limits:       &modelv1.Limits{NanoCpus: 5e8, MemoryBytes: 64 << 20, Pids: 10, SwapBytes: 16 << 20, Swappiness: new(uint32)},
		Reservations: &modelv1.Resources{NanoCpus: 25e7, MemoryBytes: 32 << 20, Generic: map[string]int64{"gpu": 2, "license": 1}},
		Placement:    &modelv1.Placement{Constraints: []string{"node.role == manager"}, Spread: []string{"node.labels.rack"}, MaxReplicasPerNode: 2},
	}
	if diff := cmp.Diff(wantTpl, tpl, protocmp.Transform()); diff != "" {
		t.Errorf("template differs (-want +got):\n%s", diff)
	}
}

func TestCreateLeavesDefaultsToTheManager(t *testing.T) {
	t.Parallel()
	svc, tpl, err := spec.Create(flagList{}, host, []string{"alpine"})
	if err != nil {
		t.Fatal(err)
	}
	want := &modelv1.ServiceSpec{Mode: &modelv1.ServiceSpec_Replicated{Replicated: &modelv1.Replicated{Replicas: 1}}}
	if diff := cmp.Diff(want, svc, protocmp.Transform()); diff != "" {
		t.Errorf("service differs (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(&modelv1.TaskTemplate{Container: &modelv1.ContainerSpec{Image: "alpine"}}, tpl, protocmp.Transform()); diff != "" {
		t.Errorf("template differs (-want +got):\n%s", diff)
	}
}

func TestInvalidFlagsAreReportedTogether(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{
		"replicas=-1":                              "want a whole number",
		"replicas=99999999999999999999":            "want a whole number",
		"mode=everywhere":                          "want replicated, global, replicated-job or global-job",
		"limit-cpu=1e9":                            "number of CPUs",
		"limit-memory=-1":                          "want a size",
		"update-delay=5":                           "want a duration",
		"restart-delay=-1s":                        "want a duration",
		"update-max-failure-ratio=1.5":             "want a ratio",
		"update-wait=forever":                      "want running or monitored",
		"rollback-failure-action=rollback":         "a rollback cannot be rolled back",
		"restart-condition=always":                 "none, on-failure or any",
		"env==x":                                   "want KEY=VALUE",
		"env-file=nowhere":                         "no such file",
		"mount=type=volume,target=rel":             "absolute path",
		"mount=target=/x,volume-opt=pin":           `volume-opt "pin": want KEY=VALUE`,
		"mount=type=tmpfs,target=/x,volume-nocopy": "volume options require type=volume",
		"mount=type=image,target=/x":               "type image is not supported",
		"ulimit=nofile":                            "NAME=SOFT",
		"entrypoint='unclosed":                     "a quote is not closed",
		"entrypoint=unclosed\\":                    "a quote is not closed",
		"host=nobody":                              "NAME:ADDRESS",
		"host=db:nowhere":                          "with an IPv4 or IPv6 address",
		"host=:192.0.2.1":                          "NAME:ADDRESS",
		"dns=dns.example.com":                      `"dns.example.com": want the IPv4 or IPv6 address of a name server`,
		"placement-pref=binpack=x":                 "spread=",
		"oom-score-adj=2000":                       "from -1000 to 1000",
		"publish=":                                 "the port of the container is missing",
		"publish=8080:":                            "the port of the container is missing",
		"publish=published=8080":                   "the port of the container is missing",
		"publish=0":                                "want a number from 1 to 65535",
		"publish=8080:65536":                       "want a number from 1 to 65535",
		"publish=8080:http":                        `port "http": want a number`,
		"publish=8080->80":                         "want a number",
		"publish=8010-8000:80":                     "range 8010-8000: the first port is above the last one",
		"publish=8000-8002:80-81":                  "8000-8002 and 80-81 have different numbers of ports",
		"publish=8000:80-81":                       "8000 and 80-81 have different numbers of ports",
		"publish=80/sctp":                          `protocol "sctp": want tcp or udp`,
		"mount=type=bind,source=/a,target=/x,bind-recursive=yes":      "want enabled, disabled, writable or readonly",
		"mount=type=bind,source=/a,target=/x,bind-recursive=writable": "require readonly",
		"mount=type=bind,source=/a,target=/x,bind-nonrecursive":       "use bind-recursive=disabled",
		"mount=type=tmpfs,target=/x,bind-recursive=disabled":          "bind options require type=bind",
		"publish=80,443":                        "want one port or one range",
		"publish=192.0.2.1:8080:80":             "an address is not supported",
		"publish=target=80,from=":               `from "": want an IP address`,
		"publish=target=80,from=::1,10.0.0.0/8": "want from=10.0.0.0/8",
		"publish=target=80,from=all,from=::1":   "both all and addresses",
		"publish=127.0.0.1:80":                  "an address is not supported",
		"publish=[::2]:8080:80":                 "an address is not supported",
		"publish=target=80,mode=local":          `mode "local": want ingress or host`,
		"publish=target=80,host_ip=::1":         `unknown field "host_ip", want published, target, protocol, mode or from`,
		"publish=8080:80,mode=host":             `unknown field "8080:80"`,
		"publish=target=80,\"mode":              "want published=8080,target=80",
		"network=":                              "want NAME or name=NAME,alias=NAME",
		"network=a,b":                           "want NAME or name=NAME,alias=NAME",
		"network=name=a,driver-opt=x=1":         "driver-opt is not supported",
		"network=alias=a":                       "the name of the network is missing",
		"network=name=a,colour=red":             `unknown field "colour"`,
		"endpoint-mode=VIP":                     "want vip or dnsrr",
		"health-interval=5":                     "want a duration",
		"health-retries=-1":                     "want a whole number",
		"log-driver=syslog":                     "this version supports local",
		"device=":                               "want the path of a device",
		"device=fuse":                           "want the path of a device",
		"device=/dev/fuse:rwx":                  `permissions "rwx": want letters of rwm`,
		"device=/dev/fuse:/dev/a:0":             "want an absolute path without a colon",
		"generic-resource=gpu":                  "want KIND=NUMBER",
		"generic-resource=gpu=0":                "want KIND=NUMBER",
		"generic-resource=gpu=GPU-1":            "want KIND=NUMBER",
		"log-opt=max-size=much":                 "want a size such as",
		"log-opt=env=HOME":                      "this version supports max-size, max-file, tag and labels",
		"memory-swap=1g":                        "--memory-swap needs --limit-memory",
		"memory-swap=-2":                        "want a size",
		"memory-swappiness=101":                 "from -1 to 100",
		"gpus=all":                              "--gpus is not supported: services name their GPUs as devices",
		"isolation=hyperv":                      "it applies only to containers of Windows",
	} {
		_, _, err := spec.Create(flagList{flag}, host, []string{"alpine"})
		if err == nil || !strings.Contains(err.Error(), want) || iostreams.Code(err) != iostreams.ExitUsage {
			t.Errorf("--%s: %v, want %q", flag, err, want)
		}
	}
	_, _, err := spec.Create(flagList{"publish=8080:80", "publish=published=8080,target=80,mode=host"}, host, []string{"alpine"})
	if err == nil || !strings.Contains(err.Error(), "--publish: 8080:80/tcp in mode host and 8080:80/tcp in mode ingress need the same port of a node") {
		t.Errorf("one port in two modes: got %v, want a conflict", err)
	}
	_, _, err = spec.Create(flagList{"replicas=x", "limit-cpu=y"}, host, []string{"alpine"})
	if err == nil || !strings.Contains(err.Error(), "--replicas") || !strings.Contains(err.Error(), "--limit-cpu") {
		t.Errorf("two faults: %v, want both named", err)
	}
}

// TestRefusedValuesHaveAHint: Docker accepts these values, so there has to be another way.
func TestRefusedValuesHaveAHint(t *testing.T) {
	t.Parallel()
	for flag, want := range map[string]string{
		"log-driver=syslog":                     "log shipper",
		"log-opt=syslog-address=udp://x":        "log shipper",
		"log-opt=compress=true":                 "max-size and max-file",
		"log-opt=Mode=non-blocking":             "omit it",
		"log-opt=env=HOME":                      "--container-label",
		"publish=80/SCTP":                       "--network host",
		"mount=type=image,target=/x":            "--config",
		"mount=target=/x,image-subpath=a":       "--config",
		"mount=type=cluster,src=group:a,dst=/x": "{{.Task.Slot}}",
		"mount=type=npipe,target=/x":            "type=bind",
		"network=name=front,driver-opt=mtu=1":   "--sysctl",
		"network=name=front,ip=192.0.2.1":       "alias=NAME",
	} {
		_, _, err := spec.Create(flagList{flag}, host, []string{"alpine"})
		e, ok := errors.AsType[*iostreams.Error](err)
		if !ok || !strings.Contains(e.Hint, want) || e.Code != iostreams.ExitUsage {
			t.Errorf("--%s: %+v, want a hint with %q", flag, e, want)
		}
	}
}

// TestAllFaultsAreReportedAsTyped has several faults of different flags, and several in one value.
func TestAllFaultsAreReportedAsTyped(t *testing.T) {
	t.Parallel()
	_, _, err := spec.Create(flagList{
		"gpus=all", "privileged=true", `mount=type=Bind,"source=a,b",colour=red`, `hostname=x`, `constraint=node.id==x`, "publish=HTTP:X/SCTP", `health-interval=a\b`, "network=name=a,ip=1,driver-opt=x=1",
		"secret=mode=440,uid=root", "label==\x1b[2J",
	}, host, []string{"alpine"})
	e, ok := errors.AsType[*iostreams.Error](err)
	if !ok || e.Code != iostreams.ExitUsage {
		t.Fatalf("%v, want a usage error", err)
	}
	for _, want := range []string{
		"--gpus is not supported", "--privileged is not supported",
		`--mount "type=Bind,"source=a,b",colour=red": unknown field "colour", and target is missing`,
		`--publish "HTTP:X/SCTP": protocol "SCTP": want tcp or udp, and port "X": want a number`, `port "HTTP": want a number`,
		`--health-interval "a\b": want a duration`,
		`--network "name=a,ip=1,driver-opt=x=1": ip is not supported, and driver-opt is not supported`,
		`--secret "mode=440,uid=root": mode "440": want an octal mode with a leading 0, such as 0440, and uid "root": want a number`, "source is missing",
		`--label "=\x1b[2J": want KEY=VALUE`,
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("got %q, want it to contain %q", err, want)
		}
	}
	for _, want := range []string{"for --gpus: --device nvidia.com/gpu=all; for --privileged: ", "for --publish: with --network host", "for --network: containers find the service", "for --network: change the network settings"} {
		if !strings.Contains(e.Hint, want) {
			t.Errorf("hint %q, want it to contain %q", e.Hint, want)
		}
	}
}

func TestAGlobalServiceHasNoReplicas(t *testing.T) {
	t.Parallel()
	global := &modelv1.ServiceSpec{Name: "g", Mode: &modelv1.ServiceSpec_Global{Global: &modelv1.Global{}}}
	if _, _, err := spec.Update(flagList{"replicas=2"}, host, global, &modelv1.TaskTemplate{}); err == nil {
		t.Error("update --replicas of a global service: no error")
	}
	if _, err := spec.Scale(global, 2); err == nil || iostreams.Code(err) != iostreams.ExitError {
		t.Errorf("scale of a global service: %v", err)
	}
}

// FuzzMount checks that every mount that ParseMount accepts is valid.
func FuzzMount(f *testing.F) {
	for _, s := range []string{"type=bind,source=/a,target=/b,readonly", "target=/x", `type=bind,"source=/a,b",target=/c`,
		"type=tmpfs,target=/t,tmpfs-size=1g,tmpfs-mode=0755", "type=volume,src=v,dst=/v,ro=false", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m, err := spec.ParseMount(text)
		if err != nil {
			return
		}
		if !strings.HasPrefix(m.Target, "/") {
			t.Errorf("%q: target %q is not absolute", text, m.Target)
		}
		if m.Type == modelv1.MountType_MOUNT_TYPE_BIND && !strings.HasPrefix(m.Source, "/") {
			t.Errorf("%q: bind source %q is not absolute", text, m.Source)
		}
		if m.Type == modelv1.MountType_MOUNT_TYPE_UNSPECIFIED || m.TmpfsSize < 0 {
			t.Errorf("%q: %v", text, m)
		}
	})
}

// TestCommandLineIsSplitWithoutShellSyntax checks that the words are those that "service
// create" gets from a shell.
func TestCommandLineIsSplitWithoutShellSyntax(t *testing.T) {
	t.Parallel()
	for text, want := range map[string][]string{
		"curl http://x/?a=1&b=2":       {"curl", "http://x/?a=1&b=2"},
		`sh -c "a; b > c" 'd "e"'`:     {"sh", "-c", "a; b > c", `d "e"`},
		"a;b (c) `d` $(e) <f >g 2>h|i": {"a;b", "(c)", "`d`", "$(e)", "<f", ">g", "2>h|i"},
		`a\ b "c\"d" 'e\f' g"h i"j`:    {"a b", `c"d`, `e\f`, "gh ij"},
		"a '' \"\"\tb\n":               {"a", "", "", "b"},
		"":                             nil,
	} {
		svc, tpl := base()
		_, got, err := spec.Update(flagList{"args=" + text, "entrypoint=" + text, "force"}, host, svc, tpl)
		if err != nil || !slices.Equal(got.GetContainer().GetArgs(), want) || !slices.Equal(got.GetContainer().GetCommand(), want) {
			t.Errorf("%s: %q, %v; want %q", text, got.GetContainer().GetArgs(), err, want)
		}
	}
}

func TestNetworksAreReadInBothForms(t *testing.T) {
	t.Parallel()
	got, err := spec.Networks(flagList{"network= front ", "network=Name=back, alias=db,alias=Cache "}, "network")
	if err != nil {
		t.Fatal(err)
	}
	want := []*controlv1.NetworkRef{{Ref: "front"}, {Ref: "back", Aliases: []string{"db", "Cache"}}}
	if diff := cmp.Diff(want, got, protocmp.Transform()); diff != "" {
		t.Errorf("networks (-want +got):\n%s", diff)
	}
	if _, err := spec.Networks(flagList{"network=a,b"}, "network"); iostreams.Code(err) != iostreams.ExitUsage {
		t.Errorf("an invalid network: %v, want a usage error", err)
	}
}
