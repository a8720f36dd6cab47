package composefile_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-project/skep/cli/stack/composefile"
	"github.com/skep-project/skep/internal/textfile"
)

const oneService = "services:\n  a:\n    image: busybox\n"

// numbered returns a text n times, with the numbers from 1 in place of "#" and the number before in place of "@".
func numbered(n int, text string) string {
	var out strings.Builder
	for i := range n {
		out.WriteString(strings.NewReplacer("#", fmt.Sprint(i+1), "@", fmt.Sprint(i)).Replace(text))
	}
	return out.String()
}

func TestFilesThatExpandBeyondALimitAreRefused(t *testing.T) {
	t.Parallel()
	const bytes, values, ports = "the stack expands to more than 16 MiB", "the stack expands to more than 250000 keys and values", "the stack publishes more than 20000 ports"
	const endless = "/dev/zero: longer than 4194304 bytes"
	growing := "A0=xxxxxxxxxx\n" + numbered(7, "A#="+strings.Repeat("${A@}", 10)+"\n")
	megabyte := strings.Repeat("x", 1<<20)
	type files = map[string]string
	for name, tt := range map[string]struct {
		files files
		want  string
	}{
		"variables of variables":   {files{"s.yml": oneService, ".env": growing}, ".env: line 8: " + bytes},
		"a variable in a value":    {files{"s.yml": oneService + "    user: " + strings.Repeat("$A", 20), ".env": "A=" + megabyte}, "s.yml: line 4: " + bytes},
		"a variable by its name":   {files{"s.yml": "services:\n" + numbered(20, "  s#: {image: x, environment: [A]}\n"), ".env": "A=" + megabyte}, bytes},
		"a line of default values": {files{"s.yml": oneService + "    user: " + strings.Repeat("${A:-}", 3000)}, "s.yml: line 4: " + bytes},
		"aliases of a text":        {files{"s.yml": "x-a: &a " + megabyte + "\n" + oneService + "    command: [" + strings.Repeat("*a,", 20) + "]"}, "s.yml: line 5: " + bytes},
		"aliases of aliases":       {files{"s.yml": "x-0: &0 []\n" + numbered(9, "x-#: &# ["+strings.Repeat("*@,", 10)+"]\n")}, values},
		"an anchor in itself":      {files{"s.yml": oneService + "x-a: &a {<<: *a}"}, "s.yml: line 4: the anchor a contains itself"},
		"nested lists":             {files{"s.yml": oneService + "x-a: " + strings.Repeat("[", 101) + strings.Repeat("]", 101)}, "s.yml: line 4: lists and mappings are nested more than 100 times"},
		"keys":                     {files{"s.yml": numbered(10_001, "x-#: 1\n")}, "s.yml: line 1: a mapping has more than 10000 keys"},
		"documents":                {files{"s.yml": oneService + strings.Repeat("---\nx-a: 1\n", 100)}, "s.yml: line 203: more than 100 files and YAML documents are merged"},
		"a range of ports":         {files{"s.yml": oneService + `    ports: ["1-$END:1-$END"]`, ".env": "END=20001"}, "s.yml: line 4: " + ports},
		"merged ports":             {files{"s.yml": "x-a: &a {ports: [1-2000]}\nservices:\n" + numbered(11, "  s#: {<<: *a}\n")}, ports},
		"extended ports":           {files{"s.yml": "services:\n  s0: {ports: [1-2000]}\n" + numbered(10, "  s#: {extends: s@}\n")}, ports},
		"ports of an included service": {files{"s.yml": "include: [o.yaml]\nservices:\n" + numbered(10, "  s#: {extends: {service: o}}\n"),
			"o.yaml": "services: {o: {ports: [1-2000]}}"}, ports},
		"ports beside an extended service": {files{"s.yml": oneService + "    extends: {file: o.yaml, service: b}", "o.yaml": "services: {b: {}, c: {ports: [1-20001]}}"},
			"o.yaml: line 1: " + ports},
		"an extended text":            {files{"s.yml": oneService + "    user: " + megabyte + "\n" + numbered(20, "  s#: {extends: a}\n")}, bytes},
		"an endless included file":    {files{"s.yml": "include: [/dev/zero]\n" + oneService}, "s.yml: line 1: " + endless},
		"an endless extended file":    {files{"s.yml": oneService + "    extends: {file: /dev/zero, service: b}"}, "s.yml: line 4: " + endless},
		"an endless label file":       {files{"s.yml": oneService + "    label_file: /dev/zero"}, endless},
		"an endless environment file": {files{"s.yml": "include: [{path: o.yaml, env_file: /dev/zero}]", "o.yaml": oneService}, endless},
		"a path from an included variable": {files{"s.yml": "include: [{path: o.yaml, env_file: [o.env]}]", "o.yaml": "include: [$NEXT]", "o.env": "NEXT=/dev/zero"},
			"o.yaml: line 1: " + endless},
		"a path in another directory": {files{"s.yml": "include: [{path: o.yaml, project_directory: /dev}]", "o.yaml": "include: [zero]"}, "o.yaml: line 1: " + endless},
		"variables of an included file": {files{"s.yml": "include: [{path: o.yaml, env_file: o.env}]", "o.yaml": oneService, "o.env": growing},
			"o.env: line 8: " + bytes},
		"includes of includes": {files{"s.yml": "include: [" + strings.Repeat("o.yaml,", 40) + "]", "o.yaml": "include: [" + strings.Repeat("p.yaml,", 40) + "]", "p.yaml": oneService},
			"the stack includes files more than 1000 times"},
	} {
		if f, err := read(t, tt.files); f != nil || err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: error %.300v, want %q", name, err, tt.want)
		}
	}
}

func TestALargeStackIsWithinTheLimits(t *testing.T) {
	t.Parallel()
	_, err := read(t, map[string]string{
		"s.yml": "x-env: &env\n" + numbered(30, "  VARIABLE_#: ${VALUE_#:-default}\n") + "services:\n" +
			numbered(1200, "  s#: {extends: {file: common.yaml, service: base}, environment: *env, ports: ['#:80']}\n") + "  turn: {image: x, ports: [40001-42400]}\n",
		"common.yaml": "services:\n  base:\n    image: x\n    labels:\n" + numbered(20, "      label-#: value\n"),
		".env":        numbered(1000, "VALUE_#=${VALUE_@}x\n"),
	})
	if err != nil {
		t.Error(err)
	}
}

func TestCyclesOfFilesAndServicesAreNamed(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"include: [s.yml]": "include cycle detected",
		"services: {a: {extends: b}, b: {extends: a}}":          "Circular reference",
		"services: {a: {extends: {file: s.yml, service: a}}}\n": "Circular reference",
	} {
		f, err := read(t, map[string]string{"s.yml": text})
		if err == nil {
			_, err = f.Project(t.Context())
		}
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %q", text, err, want)
		}
	}
}

func TestAFileWhoseNameHasAVariableIsMeasuredIfVariablesStay(t *testing.T) {
	t.Parallel()
	f, err := read(t, map[string]string{"s.yml": "include: [$NAME]", "$NAME": "include: [/dev/zero]", "o.yaml": oneService}, "NAME=o.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.Merged(t.Context(), true); err == nil || !strings.Contains(err.Error(), "longer than") {
		t.Errorf("error %v, want that of the limit", err)
	}
}

func TestTheEnvFileBesideAnIncludedFileIsMeasured(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, text := range map[string]string{"s.yml": "include: [part/o.yaml]", "part/o.yaml": oneService, "part/.env": "A=1\nB=\"hunter2\nC=3\n"} {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	_, err := composefile.Read(composefile.Options{Paths: []string{filepath.Join(dir, "s.yml")}, ReadText: textfile.Read})
	if want := regexp.MustCompile(`part/.env: line 2: a quotation mark is not closed$`); err == nil || !want.MatchString(err.Error()) {
		t.Errorf("error %v, want %s", err, want)
	}
}

func TestOneFileCanHaveAllKeysAndValuesOfAStack(t *testing.T) {
	t.Parallel()
	project(t, map[string]string{"s.yml": oneService + "x-a: [" + strings.Repeat("0,", 249_990) + "]"})
}
