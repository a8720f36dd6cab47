package composefile_test

import (
	"fmt"
	"strings"
	"testing"
)

// refusal returns the error that both a deployment and "stack config" get for the files.
func refusal(t *testing.T, files map[string]string, environ ...string) string {
	t.Helper()
	f, err := read(t, files, environ...)
	if err != nil {
		t.Fatal(err)
	}
	_, err = f.Project(t.Context())
	if _, merged := f.Merged(t.Context(), false); fmt.Sprint(merged) != fmt.Sprint(err) {
		t.Errorf("the merged files have the error %v, want %v", merged, err)
	}
	if err == nil {
		return ""
	}
	return withoutDirs(err.Error())
}

func TestAnEmptyVariableNeverWidensAccess(t *testing.T) {
	t.Parallel()
	const service, volume = "services:\n  db:\n    image: x\n    ", "services: {db: {image: x}}\nvolumes:\n  data:\n    "
	for text, path := range map[string]string{
		service + `ports: ["${V}:5432:5432"]`:                                          "services.db.ports.0",
		service + `ports: [80, "$V:5432"]`:                                             "services.db.ports.1",
		service + `ports: ["${OTHER:-${V}}:5432:5432"]`:                                "services.db.ports.0",
		service + `ports: [{target: 1, published: 1, host_ip: $V}]`:                    "services.db.ports.0.host_ip",
		service + `volumes: ["${V}/:/data"]`:                                           "services.db.volumes.0",
		service + `volumes: ["data:/data$V"]`:                                          "services.db.volumes.0",
		service + `volumes: [{type: bind, source: $V, target: /www}]`:                  "services.db.volumes.0.source",
		service + `volumes: [{type: volume, source: $V, target: /data}]`:               "services.db.volumes.0.source",
		service + `volumes: [{type: volume, target: /d, volume: {subpath: "a/${V}"}}]`: "services.db.volumes.0.volume.subpath",
		service + `devices: ["/dev/sda$V"]`:                                            "services.db.devices.0",
		service + `user: "${V}:0"`:                                                     "services.db.user",
		service + `<<: {ports: ["${V}:1:1"]}`:                                          "services.db.ports.0",
		volume + `name: shop_$V`:                                                       "volumes.data.name",
		volume + `driver_opts: {o: "bind,$V", type: none, device: /srv}`:               "volumes.data.driver_opts.o",
		volume + `external: {name: $V}`:                                                "volumes.data.external.name",
		volume + `driver_opts: {o: bind, type: none, device: "${V}/"}`:                 "volumes.data.driver_opts.device",
	} {
		want := "line 4: " + path + ": the variable V has no value; set it, or write ${V:-} if the setting may then give more access"
		for _, environ := range [][]string{nil, {"V="}} {
			if got := refusal(t, map[string]string{"s.yml": text}, environ...); got != "s.yml: "+want {
				t.Errorf("%s\nwith %q: got %q, want %q", text, environ, got, want)
			}
			if got := refusal(t, map[string]string{"s.yml": "include: [o.yaml]", "o.yaml": text}, environ...); got != "o.yaml: "+want {
				t.Errorf("%s\nincluded, with %q: got %q, want %q", text, environ, got, want)
			}
		}
	}
}

func TestAVariableMayBeEmptyOnlyWhereTheFileProvidesForIt(t *testing.T) {
	t.Parallel()
	for text, allowed := range map[string]bool{
		"${UNSET:-}": true, "${EMPTY:-}": true, "${EMPTY-}": true, "${UNSET-a}": true, "${EMPTY:-a}": true, "${EMPTY:+a}": true, "${SET}": true,
		"${SET:-$UNSET}": true, "${UNSET:+$UNSET}": true, "$$UNSET": true, "$${UNSET}": true,
		"${EMPTY-a}": false, "${EMPTY?why}": false, "${UNSET-$EMPTY}": false, "${SET:+$UNSET}": false, "$$$UNSET": false, "${SET:-a}$UNSET": false,
	} {
		file := fmt.Sprintf("services: {db: {image: x, command: $UNSET, volumes: ['/srv%s:/data']}}", text)
		if got := refusal(t, map[string]string{"s.yml": file}, "SET=a", "EMPTY="); (got == "") != allowed {
			t.Errorf("%s: error %q, want it allowed: %v", text, got, allowed)
		}
	}
}

func TestOnlyTheValuesThatAServiceGetsNeedTheirVariables(t *testing.T) {
	t.Parallel()
	const common = "services:\n  base: {image: x, ports: ['$V:1:1']}\n  unused: {image: x, user: $UNUSED}\n"
	for name, tt := range map[string]struct {
		files map[string]string
		want  string
	}{
		"a service that two others extend": {map[string]string{"o.yaml": common,
			"s.yml": "services: {a: &a {extends: {file: o.yaml, service: base}}, b: *a}"}, "o.yaml: line 2: services.base.ports.0: the variable V"},
		"the variables of an included file": {map[string]string{"o.yaml": common, "o.env": "V=127.0.0.1\nUNUSED=1\n",
			"s.yml": "include: [{path: o.yaml, env_file: o.env}]"}, ""},
		"a merged key that is replaced": {map[string]string{
			"s.yml": "x-a: &a {target: 1, host_ip: $V}\nservices: {a: {image: x, ports: [{<<: *a, host_ip: 127.0.0.1}]}}"}, ""},
	} {
		if got := refusal(t, tt.files); !strings.HasPrefix(got, tt.want) || (got == "") != (tt.want == "") || strings.Contains(got, "\n") {
			t.Errorf("%s: got %q, want only %q", name, got, tt.want)
		}
	}
}

func TestAnEmptyVariableInAFileOfVariablesNeverWidensAccess(t *testing.T) {
	t.Parallel()
	const service = "services: {db: {image: x, command: $DATA, volumes: ['${DATA:-/srv}:/data']}}"
	for env, refused := range map[string]bool{
		"DATA=${ROOT}/": true, "export DATA = \"$ROOT/\" # it's $HOME": true, "ROOT=\nDATA=$ROOT/": true, "A=$ROOT/\nDATA=${A}etc": true, "DATA=$ROOT/ # ${": true,
		"DATA=$ROOT": false, "DATA=${ROOT:-}/": false, "ROOT=/srv\nDATA=$ROOT/": false, "DATA=/srv # $ROOT": false, "DATA='/$ROOT'": false,
		"PASSWORD=a$ROOT\nDATA=/srv": false, "DATA=$ROOT/\nDATA=/srv": false,
	} {
		for name, files := range map[string]map[string]string{
			".env":  {"s.yml": service, ".env": env},
			"o.env": {"s.yml": "include: [{path: o.yaml, env_file: o.env}]", "o.yaml": service, "o.env": env},
		} {
			got := refusal(t, files)
			namesCause := strings.Contains(got, "volumes.0: the value of DATA lacks the variable ROOT") && strings.Contains(got, name+": line ")
			if namesCause != refused || !refused && got != "" {
				t.Errorf("%s with %q: got %q, want it refused: %v", name, env, got, refused)
			}
			if got := refusal(t, files, "DATA=/home"); got != "" {
				t.Errorf("%s with %q, and DATA in the environment: got %q, want no error", name, env, got)
			}
		}
	}
}

func TestAMountThatWouldBeWiderThanItIsWrittenIsRefused(t *testing.T) {
	t.Parallel()
	for mount, want := range map[string]string{
		`"data:/data:readonly"`:                        `the option "readonly" does not exist`,
		`"data:/data:z,$MODE"`:                         `the option "RO" does not exist`,
		`"d:/data:ro,rw"`:                              "it has both ro and rw",
		`"d:/data:r0"`:                                 `the option "r0" does not exist`,
		`"C:/data:/data:noexec"`:                       `the option "noexec" does not exist`,
		`{type: bind, source: "${V:-}", target: /www}`: "the source is empty",
		`"./data:/data:ro,Z,rslave,cached"`:            "",
		`"C:/data:/data"`:                              "",
		`{type: bind, source: ., target: /www}`:        "",
	} {
		got := refusal(t, map[string]string{"s.yml": "x-a: &a " + mount + "\nservices: {db: {image: x, volumes: [*a]}}"}, "MODE=RO")
		if want == "" && got != "" || want != "" && !strings.HasPrefix(got, "s.yml: line 2: services.db.volumes.0: "+want) {
			t.Errorf("%s: got %q, want %q", mount, got, want)
		}
	}
}
