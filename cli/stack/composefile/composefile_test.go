package composefile_test

import (
	"encoding/binary"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/internal/textfile"
)

// read writes the files to a directory and reads those that end in ".yml", sorted by name.
func read(t testing.TB, files map[string]string, environ ...string) (*composefile.File, error) {
	t.Helper()
	dir := t.TempDir()
	var paths []string
	for _, name := range slices.Sorted(maps.Keys(files)) {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, []byte(files[name]), 0o600); err != nil {
			t.Fatal(err)
		}
		if filepath.Ext(name) == ".yml" {
			paths = append(paths, path)
		}
	}
	f, err := composefile.Read(composefile.Options{Paths: paths, ReadText: textfile.Read, Environ: environ})
	return f, withoutDir(err, dir)
}

// A shortError is an error without the temporary directory.
type shortError string

func (e shortError) Error() string { return string(e) }

func withoutDir(err error, dir string) error {
	if err == nil {
		return nil
	}
	return shortError(strings.ReplaceAll(err.Error(), dir+"/", ""))
}

const webFile = `version: "3.8"
x-log: &log
  logging: {options: {max-size: 1m}}
services:
  web:
    <<: *log
    image: nginx:${TAG:-0}
    environment:
      - NAME=${OWNER:-nobody}
    deploy: {replicas: 2}
`

func utf16File(text string) string {
	data := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		data = binary.LittleEndian.AppendUint16(data, unit)
	}
	return string(data)
}

func TestEncodingsGiveTheSameStack(t *testing.T) {
	t.Parallel()
	const env = "TAG=1\nOWNER='Müller'\n"
	windows := func(text string) string { return strings.ReplaceAll(text, "\n", "\r\n") }
	for name, encode := range map[string]func(string) string{
		"UTF-8":             func(text string) string { return text },
		"byte order mark":   func(text string) string { return "\ufeff" + text },
		"Windows line ends": windows,
		"UTF-16":            func(text string) string { return utf16File(windows(text)) },
	} {
		f, err := read(t, map[string]string{"shop.yml": encode(webFile), ".env": encode(env)})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		p, err := f.Project(t.Context())
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		web := p.Services["web"]
		if value := web.Environment["NAME"]; web.Image != "nginx:1" || value == nil || *value != "Müller" || web.Logging == nil || web.Logging.Options["max-size"] != "1m" {
			t.Errorf("%s: the service is %+v", name, web)
		}
	}
}

func TestErrorsNameFileLineAndCause(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ text, want string }{
		"tab":            {"services:\n\tweb:\n\t\timage: x\n", "shop.yml: line 2: a tab in the indentation; YAML needs spaces"},
		"syntax":         {"services:\n  web: {image: x\n  db: {image: x}\n", "shop.yml: line 2: did not find expected ',' or '}'"},
		"first line":     {"services: {web: {image: x}\n\n", "shop.yml: line 1: did not find expected ',' or '}'"},
		"escape":         {"services:\n  web:\n    image: x\n    user: \"a\\q\"\n", "shop.yml: line 4: found unknown escape character"},
		"anchor":         {"services:\n  web: *base\n", "shop.yml: line 2: unknown anchor 'base'"},
		"indentation":    {"services:\n  web:\n    image: x\n   user: y\n", "shop.yml: line 4: no key where one is expected: check the indentation"},
		"quotation":      {"services:\n  web:\n    image: 'x\n    user: y\n", "shop.yml: line 3: a quotation mark is not closed"},
		"empty":          {"", "shop.yml: the file is empty"},
		"code page":      {"services:\n  web:\n    image: M\xfcller\n", "shop.yml: line 3: not UTF-8"},
		"repeated key":   {"services:\n  web: {image: x}\n  web: {image: y}\n", "shop.yml: line 3: the key web is already in line 2"},
		"number as key":  {"services:\n  web:\n    image: x\n    environment: {8080: y, on: z}\n", "shop.yml: line 4: the key 8080 is no text; write it in quotation marks"},
		"only a comment": {"# services:\n", "shop.yml: the file is empty"},
		"no-break space": {"services:\n  web:\n    image:\u00a0x\n    user: y\n", "shop.yml: line 3: a no-break space"},
		"no-break value": {"services:\n  web:\n    image: x\n    labels:\n      team:\u00a0shop\n",
			"shop.yml: line 5: services.web.labels: a no-break space, as in text copied from a web page; YAML needs normal spaces"},
		"no-break key":  {"services:\n  web:\n    image: x\n    \u00a0user: y\n", "shop.yml: line 4: services.web.\u00a0user: a no-break space"},
		"Markdown":      {"```yaml\nservices:\n  web: {image: x}\n```\n", "shop.yml: line 1: a mark of Markdown"},
		"missing colon": {"services:\n  web\n  db: {image: x}\n", "shop.yml: line 3: unexpected colon: the line above lacks one"},
		"tab elsewhere": {"configs:\n  page:\n    content: |\n      all:\n      \tmake\nservices:\n  web: {image: x\n", "shop.yml: line 7: "},
		"other case":    {"services:\n  web:\n    Image: x\n", "shop.yml: line 3: services.web.Image: there is no such setting"},
		"no mapping":    {"hello\n", "shop.yml: line 1: stack file: want mapping, got text"},
		"two types": {"services:\n  web:\n    image: x\n    imgae: y\n    deploy:\n      replicas: []\n",
			"shop.yml: line 4: services.web.imgae: there is no such setting\nshop.yml: line 6: services.web.deploy.replicas: want whole number or text, got list"},
		"in a list": {"services:\n  web:\n    image: x\n    ports:\n      - 80\n      - {target: 80, publish: 81}\n", "shop.yml: line 6: services.web.ports.1.publish: there is no such setting"},
		"one of many": {"services:\n  web:\n    image: x\n    user: nobody\n    environment: 5\n    ports: [80]\n",
			"shop.yml: line 5: services.web.environment: want mapping or list, got number"},
		"name": {"services:\n  my web: {image: x}\n", "shop.yml: line 2: services.my web: want a name of letters"},
	} {
		_, err := read(t, map[string]string{"shop.yml": tt.text})
		if err == nil || !strings.HasPrefix(err.Error(), tt.want) || strings.Count(err.Error(), "\n") != strings.Count(tt.want, "\n") {
			t.Errorf("%s: error %v, want %s", name, err, tt.want)
		}
	}
}

func TestOnlySettingsWithWrongTypesAreLeftOut(t *testing.T) {
	t.Parallel()
	const text = `services:
  web:
    image: x
    user: nobody
    imgae: y
    ports: [80, {target: 81, publish: 82}]
    deploy: {replicas: [], mode: global}
    depends_on: {db: {condition: healthy}}
    tty: ${TTY}
`
	f, err := read(t, map[string]string{"shop.yml": text}, "TTY=perhaps")
	if err == nil || f == nil {
		t.Fatalf("file %v, error %v; want both", f, err)
	}
	p, err := f.Project(t.Context())
	if err == nil || p == nil || !strings.HasSuffix(err.Error(), "shop.yml: line 9: services.web.tty: want true or false, also as the value of a variable") {
		t.Fatalf("project %v, error %v; want both, and line 9", p, err)
	}
	if web := p.Services["web"]; web.User != "nobody" || len(web.Ports) != 0 || web.Deploy.Mode != "global" || web.Deploy.Replicas != nil {
		t.Errorf("the service is %+v, want it without ports and replicas", web)
	}
	for name, text := range map[string]string{
		"service":        "services:\n  web: x\n  db: {image: x}\n",
		"unknown object": "services:\n  db: {image: x}\nnetwork: {}\n",
		"two documents":  text + "---\nservices: {db: {image: x}}\n",
	} {
		if f, err := read(t, map[string]string{"shop.yml": text}); err == nil || f != nil {
			t.Errorf("%s: file %v, error %v; want only an error", name, f, err)
		}
	}
}

func TestAnErrorAfterTheReplacementOfVariablesNamesItsLine(t *testing.T) {
	t.Parallel()
	const resource = "    deploy: {resources: {reservations: {generic_resources: [{discrete_resource_spec: {kind: gpu, value: \"${COUNT}\"}}]}}}\n"
	for text, want := range map[string][]string{
		"    deploy:\n      replicas: ${COUNT}\n    privileged: ${COUNT}\n": {
			"shop.yml: line 5: services.web.deploy.replicas: want a whole number, also as the value of a variable",
			"shop.yml: line 6: services.web.privileged: want true or false, also as the value of a variable"},
		resource: {"shop.yml: line 4: "},
		"    deploy:\n      resources:\n        limits: {memory: 5x}\n        reservations: {memory: 6x}\n": {
			"shop.yml: line 6: services.web.deploy.resources.limits.memory: invalid suffix",
			"shop.yml: line 7: services.web.deploy.resources.reservations.memory: invalid suffix"},
		"    ports:\n      - \"8080:80\"\n      - \"99999:80\"\n      - ${PORT:-80:http}\n": {
			"shop.yml: line 6: services.web.ports.1: invalid hostPort: 99999",
			"shop.yml: line 7: services.web.ports.2: invalid containerPort: http"},
		"    deploy: {replicas: 2\u00a0}\n": {"shop.yml: line 4: services.web.deploy.replicas: a no-break space"},
	} {
		f, err := read(t, map[string]string{"shop.yml": "services:\n  web:\n    image: x\n" + text}, "COUNT=many")
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.Project(t.Context())
		for _, part := range want {
			if err == nil || !strings.Contains(err.Error(), part) {
				t.Errorf("error %v, want %s", err, part)
			}
		}
		if strings.Contains(err.Error(), "many") {
			t.Errorf("error %v contains the value of the variable", err)
		}
	}
}

func TestEachFaultyVariableIsNamedWithItsLine(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"shop.yml": "services:\n  web:\n    image: x:${TAG?}\n    command:\n      - ${A:-${B?no B}}\n" +
		"      - ${DOMAIN:?set it to the name of the site}\n      - cost ${5}\n      - $$5 ${A?}\n"}, "A=a", "DOMAIN=")
	if err != nil {
		t.Fatal(err)
	}
	const want = "line 3: the variable TAG has no value\n" +
		"line 6: the variable DOMAIN has no value: set it to the name of the site\n" +
		"line 7: invalid variable; a dollar sign is written as $$"
	_, projectErr := f.Project(t.Context())
	_, mergedErr := f.Merged(t.Context(), false)
	for _, err := range []error{projectErr, mergedErr} {
		if err == nil || regexp.MustCompile(`(?m)^.*shop.yml: `).ReplaceAllString(err.Error(), "") != want {
			t.Errorf("error %v, want\n%s", err, want)
		}
	}
	if _, err := f.Merged(t.Context(), true); err != nil {
		t.Errorf("without the replacement of variables: %v", err)
	}
}

func TestVariablesComeFromTheEnvironmentAndThenFromTheEnvFile(t *testing.T) {
	t.Parallel()
	files := map[string]string{
		".env":     "\ufeffTAG=7\r\nREPOSITORY='shop'\r\n",
		"shop.yml": "services:\n  web:\n    image: ${REPOSITORY}/web:${TAG}${SUFFIX}\n    command: echo $$HOME $SUFFIX ${OTHER:-}\n",
	}
	f, err := read(t, files, "TAG=8")
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.Project(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if web := p.Services["web"]; web.Image != "shop/web:8" || !slices.Contains(web.Command, "$HOME") {
		t.Errorf("image %s, command %q; want shop/web:8 and $HOME", web.Image, web.Command)
	}
	if w := f.Warnings(); len(w) != 1 || !strings.HasSuffix(w[0], "shop.yml: line 3: the variable SUFFIX is not set, so it is replaced by an empty text") {
		t.Errorf("warnings %q, want one about SUFFIX", w)
	}
	merged, err := f.Merged(t.Context(), true)
	if err != nil || !strings.Contains(string(merged), "${TAG}") {
		t.Errorf("merged with variables: %s, %v", merged, err)
	}
	if merged, err = f.Merged(t.Context(), false); err != nil || !strings.Contains(string(merged), "image: shop/web:8") || strings.Contains(string(merged), "name: stack") {
		t.Errorf("merged: %s, %v", merged, err)
	}
}

func TestLaterFilesAndExtendedServicesAreMerged(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{
		"1.yml":       "services:\n  web:\n    extends: {file: common.yaml, service: base}\n    image: nginx:1\n",
		"2.yml":       "services:\n  web:\n    image: nginx:2\n",
		"common.yaml": "services:\n  base:\n    image: none\n    user: nobody\n",
	})
	if err != nil {
		t.Fatal(err)
	}
	p, err := f.Project(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if web := p.Services["web"]; web.Image != "nginx:2" || web.User != "nobody" {
		t.Errorf("the service is %+v, want the image of the second file and the user of the extended service", web)
	}
	if place := f.At("services", "web", "image").String(); !strings.HasSuffix(place, "2.yml: line 3") {
		t.Errorf("the image is at %s, want line 3 of the second file", place)
	}
	if place := f.At("services", "web", "user").String(); !strings.HasSuffix(place, ".yml: line 2") {
		t.Errorf("the user is at %s, want the line of the service", place)
	}
}

func TestSettingsAreFoundBehindAnchorsAndInLists(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"shop.yml": webFile})
	if err != nil {
		t.Fatal(err)
	}
	for path, line := range map[string]string{
		"services.web.logging.options": "line 3", "services.web.environment.NAME": "line 9", "services.web.deploy.replicas": "line 10", "services.db": "line 4",
	} {
		if place := f.At(strings.Split(path, ".")...).String(); !strings.HasSuffix(place, line) {
			t.Errorf("%s is at %s, want %s", path, place, line)
		}
	}
}

func TestErrorsInTheEnvFileNameTheLineButNoValue(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ text, want string }{
		"name":               {"A=1\n\nMY+KEY=hunter2\nB=2\n", "line 3: want NAME=VALUE"},
		"quotation mark":     {"A='1\n2'\nKEY='hunter2\nB=2\n", "line 3: a quotation mark is not closed"},
		"variable":           {"A=1\nKEY=hunter2${5}\n", "line 2: invalid variable; a dollar sign is written as $$"},
		"required variable":  {"KEY=hunter2${B?set it}", "line 1: the variable B has no value: set it"},
		"unknown code page":  {"A=1\nKEY=hunter2\xfc\n", "line 2: not UTF-8"},
		"blank in the name":  {"MY KEY=hunter2\n", "line 1: want NAME=VALUE"},
		"UTF-16 without BOM": {"K\x00=\x00h\x00", "line 1: a NUL byte"},
	} {
		_, err := read(t, map[string]string{".env": tt.text, "shop.yml": webFile})
		if err == nil || !strings.HasPrefix(err.Error(), ".env: "+tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: error %v, want %s", name, err, tt.want)
		}
	}
}

func TestADollarSignInTheEnvFileIsNotLostSilently(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{".env": "# $X\nA=hun$ter2\nB=hun$$ter2\nC='hun$ter2'\nD=$A${E:-x}\n", "shop.yml": webFile})
	if err != nil {
		t.Fatal(err)
	}
	w := f.Warnings()
	if len(w) != 1 || !strings.Contains(w[0], ".env: line 2: ") || strings.Contains(w[0], "ter2") {
		t.Errorf("warnings %q, want one about line 2, without the value", w)
	}
}

func TestADirectoryNamedEnvIsNoEnvFile(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "shop.yml")
	if err := errors.Join(os.Mkdir(filepath.Join(dir, ".env"), 0o700), os.WriteFile(path, []byte(webFile), 0o600)); err != nil {
		t.Fatal(err)
	}
	if _, err := composefile.Read(composefile.Options{Paths: []string{path}, ReadText: textfile.Read}); err != nil {
		t.Error(err)
	}
}

// TestMergedFilesGiveTheSameStack reads the merged file again, without the variables of the first one.
func TestMergedFilesGiveTheSameStack(t *testing.T) {
	t.Parallel()
	const text = `services:
  web:
    image: nginx:${TAG}
    command: ["sh", "-c", "echo $$HOME"]
    environment: ["PASSWORD", "COST=5$$"]
    labels: {rule: "^/$$"}
secrets: {key: {environment: PASSWORD}}
configs: {page: {environment: PASSWORD}, text: {content: "$$x"}}
`
	f, err := read(t, map[string]string{"shop.yml": text}, "TAG=1", "PASSWORD=hunter2")
	if err != nil {
		t.Fatal(err)
	}
	merged, err := f.Merged(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	if n := strings.Count(string(merged), "hunter2"); n != 1 {
		t.Errorf("the merged file has the password %d times, want it only in the environment of the service:\n%s", n, merged)
	}
	again, err := read(t, map[string]string{"shop.yml": string(merged)}, "HOME=/root")
	if err != nil {
		t.Fatalf("%v in\n%s", err, merged)
	}
	p, err := again.Project(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	web := p.Services["web"]
	if cost := web.Environment["COST"]; web.Image != "nginx:1" || !slices.Contains(web.Command, "echo $HOME") || cost == nil || *cost != "5$" || web.Labels["rule"] != "^/$" || p.Configs["text"].Content != "$x" {
		t.Errorf("the service is %+v, want that of the first file; merged:\n%s", web, merged)
	}
	if raw, err := f.Merged(t.Context(), true); err != nil || strings.Contains(string(raw), "hunter2") || !strings.Contains(string(raw), "${TAG}") {
		t.Errorf("without the replacement of variables: %v\n%s", err, raw)
	}
}

// TestFaultsOfOtherFilesAreErrors reads files that make compose-go panic or quote values.
func TestFaultsOfOtherFilesAreErrors(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ text, want string }{
		"panic":    {"services: {base: {extends: {file: 3, service: x}}}\n", "has the wrong form"},
		"variable": {"services: {base: {image: x, command: \"hunter2 ${5}\"}}\n", "invalid variable"},
		"list":     {"services: [base]\n", "services must be a mapping"},
		"no file":  {"", ""},
	} {
		f, err := read(t, map[string]string{"common.yaml": tt.text, "shop.yml": "services:\n  web:\n    extends: {file: common.yaml, service: base}\n"})
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.Project(t.Context())
		if err == nil || !strings.Contains(err.Error(), "shop.yml: ") || !strings.Contains(err.Error(), tt.want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: error %v, want %q", name, err, tt.want)
		}
	}
}

func TestHostPathsThatASwarmDoesNotCreateAreNamed(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"shop.yml": `services:
  web:
    image: x
    volumes:
      - /srv/short:/a
      - {type: bind, source: /srv/default, target: /b, bind: {propagation: shared}}
      - {type: bind, source: /srv/no, target: /c, bind: {create_host_path: false}}
      - type: bind
        source: /srv/yes
        target: /d
        bind:
          create_host_path: true
  db:
    image: y
    volumes:
      - {type: bind, source: /srv/variable, target: /e, bind: {create_host_path: "$CREATE"}}
`}, "CREATE=true")
	if err != nil {
		t.Fatal(err)
	}
	w := f.Warnings()
	const reason = "no effect: a swarm does not create the directory; create it on each node that can run the service, or use a volume"
	if len(w) != 2 || !strings.HasSuffix(w[0], "shop.yml: line 12: services.web.volumes.3.bind.create_host_path: "+reason) ||
		!strings.HasSuffix(w[1], "shop.yml: line 16: services.db.volumes.0.bind.create_host_path: "+reason) {
		t.Errorf("warnings %q, want one for each true", w)
	}
}

func TestSyntaxErrorsOfOtherFilesNameTheirLineAndCause(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"services:\n  web: {extends: {file: common.yaml, service: base}}\n", "include: [common.yaml]\nservices: {web: {image: x}}\n"} {
		f, err := read(t, map[string]string{"shop.yml": text, "common.yaml": "services:\n  base:\n    image:\u00a0x\n    user: y\n"})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := f.Project(t.Context()); err == nil || !strings.HasSuffix(err.Error(), "common.yaml: line 3: a no-break space, as in text copied from a web page; YAML needs normal spaces") {
			t.Errorf("%s: %v, want the line and cause in common.yaml", text, err)
		}
	}
}

func TestADecimalModeIsAWarning(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"shop.yml": `services:
  web:
    image: x
    secrets:
      - {source: a, mode: 440}
      - {source: a, target: b, mode: 0440}
      - {source: a, target: c, mode: "440"}
      - {source: a, target: d, mode: 288}
      - a
    volumes:
      - type: tmpfs
        target: /tmp
        tmpfs: {mode: 1777}
`})
	if err != nil {
		t.Fatal(err)
	}
	got := regexp.MustCompile(`(?m)^.*shop.yml: `).ReplaceAllString(strings.Join(f.Warnings(), "\n"), "")
	const want = "line 5: services.web.secrets.0.mode: 440 is a decimal number, the mode 0670; write 0440 for the octal one\n" +
		"line 13: services.web.volumes.0.tmpfs.mode: 1777 is a decimal number, the mode 03361; write 01777 for the octal one"
	if got != want {
		t.Errorf("warnings\n%s\nwant\n%s", got, want)
	}
}
