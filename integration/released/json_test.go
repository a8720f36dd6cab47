package released

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"
)

// parseJSON returns the JSON values in text. It returns the elements of a list one by
// one.
func parseJSON(t *testing.T, text []byte) (all []any) {
	t.Helper()
	for d := json.NewDecoder(bytes.NewReader(text)); ; {
		var v any
		err := d.Decode(&v)
		if errors.Is(err, io.EOF) {
			return all
		}
		if err != nil {
			t.Fatalf("%v in %s", err, text)
		}
		if list, ok := v.([]any); ok {
			all = append(all, list...)
		} else {
			all = append(all, v)
		}
	}
}

// A shape is the JSON types found at each path, such as "Spec.Labels" or "objects[].id".
type shape map[string]map[string]bool

func shapeOf(values []any) shape {
	s := shape{}
	for _, v := range values {
		s.add("", v)
	}
	return s
}

func (s shape) add(path string, v any) {
	kind := fmt.Sprintf("%T", v)
	switch v := v.(type) {
	case map[string]any:
		kind = "object"
		for k, x := range v {
			s.add(strings.TrimPrefix(path+"."+k, "."), x)
		}
	case []any:
		kind = "list"
		for _, x := range v {
			s.add(path+"[]", x)
		}
	case nil:
		kind = "null"
	}
	if s[path] == nil {
		s[path] = map[string]bool{}
	}
	s[path][kind] = true
}

// paths is a set of paths such as ".Spec.Labels" or "[].ID", whose values may differ. With "?" at the
// end, the value may be missing.
type paths map[string]bool

// missingKeys returns the incompatible changes for a reader of the released shape: missing keys,
// and keys with values of another type.
func missingKeys(released, today shape, varies paths) (faults []string) {
	for _, path := range slices.Sorted(maps.Keys(released)) {
		if today[path] == nil {
			if !varies.mayMiss(path) {
				faults = append(faults, path+" is missing")
			}
			continue
		}
		for kind := range today[path] {
			if !released[path][kind] {
				faults = append(faults, fmt.Sprintf("%s is of type %s, was %v", path, kind, slices.Sorted(maps.Keys(released[path]))))
			}
		}
	}
	return faults
}

// mayMiss reports whether a path of a shape, or one that contains it, may be missing.
func (p paths) mayMiss(path string) bool {
	for varying := range p {
		varying, ok := strings.CutSuffix(varying, "?")
		varying = strings.TrimPrefix(strings.TrimPrefix(varying, "[]"), ".")
		if ok && varying != "" && (path == varying || strings.HasPrefix(path, varying+".") || strings.HasPrefix(path, varying+"[")) {
			return true
		}
	}
	return false
}

// differences returns the paths at which today's value lacks something of the released one, or differs.
// Additional keys are allowed. Elements of lists are compared by their ID or name.
func (p paths) differences(released, today any, path string) (faults []string) {
	if p[path] {
		return nil
	}
	switch was := released.(type) {
	case map[string]any:
		now, _ := today.(map[string]any)
		for _, k := range slices.Sorted(maps.Keys(was)) {
			at := path + "." + k
			if v, ok := now[k]; ok {
				faults = append(faults, p.differences(was[k], v, at)...)
			} else if !p[at] && !p[at+"?"] {
				faults = append(faults, at+" is missing")
			}
		}
		return faults
	case []any:
		now, _ := today.([]any)
		for i, v := range was {
			same := slices.IndexFunc(now, func(x any) bool { return keyOf(x) != "" && keyOf(x) == keyOf(v) })
			if i < len(now) && (keyOf(v) == "" || keyOf(v) == keyOf(now[i])) { // two elements can have one name
				same = i
			}
			if same >= 0 {
				faults = append(faults, p.differences(v, now[same], path+"[]")...)
			} else if !p[path+"[]?"] {
				faults = append(faults, fmt.Sprintf("%s[] lacks %v", path, v))
			}
		}
		return faults
	}
	if a, b := fmt.Sprint(released), fmt.Sprint(today); a != b {
		return []string{fmt.Sprintf("%s is %s, was %s", path, b, a)}
	}
	return nil
}

// keyOf returns the ID or the name of an object, or "".
func keyOf(v any) string {
	fields, _ := v.(map[string]any)
	for _, k := range []string{"ID", "Id", "Name"} {
		if text, ok := fields[k].(string); ok {
			return text
		}
	}
	return ""
}

func TestMissingOrChangedKeysAreReported(t *testing.T) {
	t.Parallel()
	const released = `{"ID":"a","Size":1,"Parts":[{"Name":"x"}],"At":null}`
	for today, want := range map[string]string{
		released: "",
		`{"ID":"b","Size":2,"Parts":[{"Name":"y","New":1}],"At":null,"New":true}`: "",
		`{"Size":1,"Parts":[{"Name":"x"}],"At":null}`:                             "ID is missing",
		`{"ID":"a","Size":"1","Parts":[{"Name":"x"}],"At":null}`:                  "Size is of type string, was [float64]",
		`{"ID":"a","Size":1,"Parts":[{"Title":"x"}],"At":null}`:                   "Parts[].Name is missing",
	} {
		got := strings.Join(missingKeys(shapeOf(parseJSON(t, []byte(released))), shapeOf(parseJSON(t, []byte(today))), nil), "\n")
		if got != want {
			t.Errorf("%s: %q, want %q", today, got, want)
		}
	}
}

func TestChangedValuesAreReported(t *testing.T) {
	t.Parallel()
	const released = `{"Spec":{"Name":"web","Size":1},"Tasks":[{"ID":"a","Up":true},{"ID":"b","Up":true}],"Ports":[80]}`
	for today, want := range map[string]string{
		released: "",
		`{"Spec":{"Name":"web","Size":2,"New":1},"Tasks":[{"ID":"b","Up":true},{"ID":"a","Up":true}],"Ports":[80,81]}`: "",
		`{"Spec":{"Name":"api","Size":1},"Tasks":[{"ID":"a","Up":true},{"ID":"b","Up":false}],"Ports":[80]}`:           ".Spec.Name is api, was web\n.Tasks[].Up is false, was true",
		`{"Spec":{"Name":"web"},"Tasks":[{"ID":"a","Up":true}],"Ports":[]}`:                                            ".Ports[] lacks 80\n.Spec.Size is missing\n.Tasks[] lacks map[ID:b Up:true]",
	} {
		was, now := parseJSON(t, []byte(released))[0], parseJSON(t, []byte(today))[0]
		varies := paths{".Spec.Size": true}
		if strings.Contains(want, "Size") {
			varies = nil
		}
		if got := strings.Join(varies.differences(was, now, ""), "\n"); got != want {
			t.Errorf("%s: %q, want %q", today, got, want)
		}
	}
}
