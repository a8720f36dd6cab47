package composefile_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

const dbFile = "services:\n  db:\n    image: postgres\n"

func TestAKeyOfSkepAtTheTopLevelIsRefusedWithoutAnAnchor(t *testing.T) {
	t.Parallel()
	const misplaced = dbFile + "x-skep:\n  exclusive: true\n"
	for _, c := range []struct {
		want  string
		files map[string]string
	}{
		{"a.yml: line 4: x-skep:", map[string]string{"a.yml": misplaced}},
		{"a.yml: line 4: x-Skep.exclusive:", map[string]string{"a.yml": dbFile + "x-Skep.exclusive: true\n"}},
		{"a.yml: line 5: x-skep:", map[string]string{"a.yml": dbFile + "x-one: &one {exclusive: true}\nx-skep: *one\n"}},
		{"a.yml: line 5: x-skep:", map[string]string{"a.yml": "x-one: &one {x-skep: {exclusive: true}}\n" + dbFile + "<<: [*one]\n"}},
		{"b.yml: line 4: x-skep:", map[string]string{"a.yml": dbFile + "x-skep: &one {}\n", "b.yml": misplaced}},
		{"db.yaml: line 4: x-skep:", map[string]string{"a.yml": "include: [db.yaml]\n", "db.yaml": misplaced}},
		{"db.yaml: line 4: x-skep:", map[string]string{"a.yml": "services: {db: {extends: {file: db.yaml, service: db}}}\n", "db.yaml": misplaced}},
	} {
		if _, err := read(t, c.files); !strings.HasPrefix(fmt.Sprint(err), c.want+" want it directly below a service") {
			t.Errorf("%q: got %v, want a refusal at %s", c.files, err, c.want)
		}
	}
}

func TestAKeyOfSkepAtTheTopLevelCanHoldAnchorsAndTheMergedFileStaysValid(t *testing.T) {
	t.Parallel()
	for _, top := range []string{"x-skep: &one {exclusive: true}\n", "x-skep-defaults: {db: &one {exclusive: true}}\n"} {
		f, err := read(t, map[string]string{"a.yml": top + "x-other: 1\n" + dbFile + "    x-skep: *one\n"})
		if err != nil {
			t.Fatalf("%q: %v", top, err)
		}
		for _, variables := range []bool{false, true} {
			merged, err := f.Merged(t.Context(), variables)
			if err == nil {
				_, err = read(t, map[string]string{"a.yml": string(merged)})
			}
			if err != nil || !strings.Contains(string(merged), "exclusive: true") || !strings.Contains(string(merged), "x-other") {
				t.Errorf("%q: got %v for the merged file\n%s", top, err, merged)
			}
		}
	}
}

func TestAKeyThatTheUserChoosesCanLookLikeAnExtension(t *testing.T) {
	t.Parallel()
	const file = dbFile + `    labels: {KEY: a}
    environment: {KEY: b}
    sysctls: {KEY: c}
    extra_hosts: {KEY: 10.0.0.1}
    logging: {options: {KEY: d}}
    deploy: {labels: {KEY: e}}
    networks: {KEY: {driver_opts: {KEY: f}}}
    volumes: [{type: volume, source: KEY, target: /data, volume: {labels: {KEY: g}}}]
networks:
  KEY: {labels: {KEY: h}, driver_opts: {KEY: i}, ipam: {options: {KEY: j}, config: [{aux_addresses: {KEY: 10.0.0.2}}]}}
volumes:
  KEY: {labels: {KEY: k}, driver_opts: {KEY: l}}
secrets:
  KEY: {file: /s, labels: {KEY: m}, driver_opts: {KEY: o}}
configs:
  KEY: {file: /c, labels: {KEY: p}}
`
	load := func(key string) string {
		f, err := read(t, map[string]string{"a.yml": strings.ReplaceAll(file, "KEY", key)})
		if err != nil {
			t.Fatal(err)
		}
		p, err := f.Project(t.Context())
		if err != nil {
			t.Fatalf("with the key %s: %v", key, err)
		}
		text, err := json.Marshal(p)
		if err != nil {
			t.Fatal(err)
		}
		return strings.ReplaceAll(string(text), key, "KEY")
	}
	if got, want := load("x-team"), load("y-team"); got != want {
		t.Errorf("got the project\n%s\nwant\n%s", got, want)
	}
}
