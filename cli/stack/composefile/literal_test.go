package composefile_test

import (
	"slices"
	"strings"
	"testing"
)

func TestVariablesAndLabelsHaveTheTextOfTheFile(t *testing.T) {
	t.Parallel()
	for _, value := range []string{
		"2024-01-02", "2024-1-2", "2024-01-02T10:00:00+01:00", "2024-01-02 10:00:00", "1.10", "1.0", "007", "0089", "0x1F", "0o17", "1e3", "1_000", "+49301234",
		"12345678901234567890123", "1234567.5", ".5", ".inf", ".nan", "True", "FALSE", "true", "no", "8080", "22:22",
	} {
		text := strings.ReplaceAll(`x-value: &value VALUE
x-common: &common {MERGED: VALUE}
services:
  a: {image: alpine, command: sleep 1d, labels: {größe: VALUE}, environment: {D: VALUE}}
---
services:
  a:
    environment:
      <<: [*common]
      ALIAS: *value
      BLOCK: VALUE # a comment
    deploy:
      labels: *common
`, "VALUE", value)
		f, p := project(t, map[string]string{"shop.yml": text})
		merged, err := f.Merged(t.Context(), false)
		if err != nil || len(f.Warnings()) > 0 {
			t.Fatalf("%s: error %v, warnings %q", value, err, f.Warnings())
		}
		_, again := project(t, map[string]string{"shop.yml": string(merged)})
		a := p.Services["a"]
		env := a.Environment.ToMapping()
		got := []string{env["D"], env["MERGED"], env["ALIAS"], env["BLOCK"], a.Labels["größe"], a.Deploy.Labels["MERGED"], again.Services["a"].Labels["größe"]}
		if !slices.Equal(got, slices.Repeat([]string{value}, len(got))) {
			t.Errorf("values %q, want %s for each", got, value)
		}
	}
}

func TestADateIsTextInEverySettingAndANumberIsNot(t *testing.T) {
	t.Parallel()
	_, p := project(t, map[string]string{"shop.yml": `services:
  a:
    image: alpine
    command: [report, 2024-01-02]
    environment: {UNSET: null, TAGGED: !!int 0x10}
    deploy: {replicas: 0x10}
configs: {day: {content: 2024-01-02}}
`})
	a := p.Services["a"]
	if a.Command[1] != "2024-01-02" || p.Configs["day"].Content != "2024-01-02" {
		t.Errorf("command %q and content %q, want the date as in the file", a.Command, p.Configs["day"].Content)
	}
	if env := a.Environment.ToMapping(); *a.Deploy.Replicas != 16 || len(env) != 1 || env["TAGGED"] != "16" {
		t.Errorf("%d replicas and the variables %v, want 16 and only TAGGED=16", *a.Deploy.Replicas, env)
	}
}

func TestARetypedValueOfAnotherFileIsAWarning(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"services: {web: {extends: {file: common.yaml, service: base}}}", "include: [common.yaml]", "include: [{path: [common.yaml]}]", "include: [{path: between.yaml}]",
	} {
		f, _ := project(t, map[string]string{"shop.yml": text, "between.yaml": "include: [common.yaml]",
			"common.yaml": "services:\n  base:\n    image: x\n    environment:\n      PORT: 80\n      VERSION: 1.10\n"})
		const want = "common.yaml: line 6: YAML takes the value for a date, number or truth value, and changes its text; write it in quotation marks"
		if got := withoutDirs(strings.Join(f.Warnings(), "\n")); got != want {
			t.Errorf("%s: warnings %q, want %s", text, got, want)
		}
	}
}

// Newer versions of the library that splits commands turn these into a newline and a tab.
func TestACommandIsSplitAsInReleasedVersions(t *testing.T) {
	t.Parallel()
	_, p := project(t, map[string]string{"shop.yml": `services: {a: {image: alpine, command: 'echo a\nb "c\td"'}}`})
	if got, want := strings.Join(p.Services["a"].Command, "|"), "echo|anb|ctd"; got != want {
		t.Errorf("got the words %q, want %q", got, want)
	}
}
