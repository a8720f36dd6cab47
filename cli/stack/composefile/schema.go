package composefile

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"
	"golang.org/x/text/language"
	"golang.org/x/text/message"
)

// fitsSchema reports whether compose-go accepts the content of a document. Only other content needs composeSchema, which
// takes a third of the time of a short command to compile.
func fitsSchema(content any) bool {
	settings, ok := content.(map[string]any)
	return ok && schema.Validate(settings) == nil
}

// composeSchema is the schema of the compose specification. compose-go checks it too, but returns only one
// error.
var composeSchema = sync.OnceValues(func() (*jsonschema.Schema, error) {
	const name = "compose-spec.json"
	text, err := jsonschema.UnmarshalJSON(strings.NewReader(schema.Schema))
	if err != nil {
		return nil, err
	}
	c := jsonschema.NewCompiler()
	// The library's format for durations is another one. compose-go parses them later.
	c.RegisterFormat(&jsonschema.Format{Name: "duration", Validate: func(any) error { return nil }})
	if root, ok := text.(map[string]any); ok {
		mergeParts(root["$defs"])
	}
	if err := c.AddResource(name, text); err != nil {
		return nil, err
	}
	return c.Compile(name)
})

// mergeParts changes definitions that consist of several parts and refuse all other settings, such as that of a
// service, into definitions without parts. The library would otherwise call every setting of a part unknown if
// one of them has a fault.
func mergeParts(definitions any) {
	all, _ := definitions.(map[string]any)
	for _, d := range all {
		definition, _ := d.(map[string]any)
		parts, _ := definition["allOf"].([]any)
		if definition["unevaluatedProperties"] != false || len(parts) == 0 {
			continue
		}
		for _, p := range parts {
			part, _ := p.(map[string]any)
			ref, _ := part["$ref"].(string)
			referred, _ := all[strings.TrimPrefix(ref, "#/$defs/")].(map[string]any)
			for _, keyword := range []string{"properties", "patternProperties"} {
				own, _ := definition[keyword].(map[string]any)
				more, _ := referred[keyword].(map[string]any)
				definition[keyword] = merge(more, own)
			}
		}
		definition["type"], definition["additionalProperties"] = "object", false
		delete(definition, "allOf")
		delete(definition, "unevaluatedProperties")
	}
}

// merge returns the entries of both maps. Those of the second one win.
func merge(a, b map[string]any) map[string]any {
	out := map[string]any{}
	maps.Copy(out, a)
	maps.Copy(out, b)
	return out
}

// checkTypes returns all settings that the compose specification does not have, or that have a value of another
// type. It leaves them out if the rest is valid.
func (f *File) checkTypes() error {
	var faults []error
	var paths [][]string
	for i, d := range f.documents {
		found, err := d.findings()
		if err != nil {
			faults = append(faults, err)
			continue
		}
		slices.SortStableFunc(found, func(a, b finding) int { return a.place(d, i).Compare(b.place(d, i)) })
		for _, f := range found {
			faults, paths = append(faults, d.fault(f.place(d, i), f.path, f.message())), append(paths, f.path)
		}
	}
	if len(paths) > 0 {
		f.leaveOut(paths)
	}
	return errors.Join(faults...)
}

// leaveOut removes settings from what Project reads, so that it can find errors in the others. It reports false, and
// changes nothing, if the rest is not valid, or if a file has several documents.
func (f *File) leaveOut(paths [][]string) bool {
	if len(f.documents) != len(f.details.ConfigFiles) {
		return false
	}
	rest, all := slices.Clone(f.details.ConfigFiles), slices.Concat(f.LeftOut, paths)
	for i, d := range f.documents {
		if rest[i].Config = d.without(all); rest[i].Config == nil {
			return false
		}
	}
	f.details.ConfigFiles, f.LeftOut = rest, all
	return true
}

// findings returns the settings of a document that do not fit the schema.
func (d document) findings() ([]finding, error) {
	var content any
	if err := d.root.Decode(&content); err != nil {
		return nil, syntaxError(d.file, nil, err)
	}
	found, err := checkWritten(content)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", d.file, err) // .nan and .inf
	}
	return found, nil
}

// checkWritten checks content whose variables are not replaced. It omits the settings that a variable can make valid.
func checkWritten(content any) ([]finding, error) {
	found, err := validate(content)
	return slices.DeleteFunc(found, func(f finding) bool { return f.wantsScalar() && hasVariable(content, f.path) }), err
}

// validate returns the settings in the content of a document that do not fit the schema.
func validate(content any) ([]finding, error) {
	if fitsSchema(content) {
		return nil, nil
	}
	s, err := composeSchema()
	if err != nil {
		return nil, fmt.Errorf("schema of stack files: %w", err)
	}
	text, err := json.Marshal(content)
	if err != nil {
		return nil, err
	}
	value, err := jsonschema.UnmarshalJSON(strings.NewReader(string(text))) // the library expects its own type of numbers
	if err != nil {
		return nil, err
	}
	err = s.Validate(value)
	if invalid, ok := errors.AsType[*jsonschema.ValidationError](err); ok {
		return findings(invalid), nil
	}
	return nil, err
}

// minSettingPath is the length of the path of an object's setting: services.web.image.
const minSettingPath = 3

// maxRemovals limits how often without removes settings that are not valid without others.
const maxRemovals = 5

// without returns the content of a document without some settings, or nil if the rest is not valid. It also returns nil
// if a whole object or a setting of the file is among them, because other settings refer to objects.
func (d document) without(paths [][]string) map[string]any {
	var content map[string]any
	if err := d.root.Decode(&content); err != nil {
		return nil
	}
	for range maxRemovals {
		for _, path := range paths {
			if len(path) < minSettingPath {
				return nil
			}
			remove(content, path)
		}
		found, err := checkWritten(content)
		if err != nil {
			return nil
		}
		if len(found) == 0 {
			return content
		}
		paths = nil
		for _, f := range found {
			paths = append(paths, f.path)
		}
	}
	return nil
}

// remove removes a setting. It removes a list as a whole, because the places of its other items would change.
func remove(content map[string]any, path []string) {
	for _, key := range path[:len(path)-1] {
		below, ok := content[key].(map[string]any)
		if !ok {
			delete(content, key)
			return
		}
		content = below
	}
	delete(content, path[len(path)-1])
}

// A finding is a setting that does not fit the schema.
type finding struct {
	path []string
	text string
	// got and want are set instead of text if the value has another type.
	got  string
	want []string
	// choice reports that the setting accepts only certain texts.
	choice bool
}

// wantsScalar reports whether another text, number or truth value can be valid for the setting.
func (f finding) wantsScalar() bool {
	return f.choice || slices.ContainsFunc(f.want, func(name string) bool { return name == "boolean" || name == "integer" || name == "number" })
}

func (f finding) place(d document, number int) Place {
	_, line, _ := d.lookUp(f.path)
	return Place{d.file, line, number}
}

// typeNames are the names of types in YAML.
var typeNames = map[string]string{"object": "mapping", "array": "list", "string": "text", "null": "nothing", "boolean": "true or false", "integer": "whole number"}

func typeName(name string) string { return cmp.Or(typeNames[name], name) }

// message returns what is wrong with the setting.
func (f finding) message() string {
	if len(f.want) == 0 {
		return f.text
	}
	var want []string
	for _, name := range f.want {
		if name != "null" {
			want = append(want, typeName(name))
		}
	}
	return fmt.Sprintf("want %s, got %s", strings.Join(want, " or "), typeName(f.got))
}

// findings returns the settings behind an error of the schema library.
func findings(e *jsonschema.ValidationError) (all []finding) {
	if len(e.Causes) == 0 {
		return describe(e)
	}
	switch e.ErrorKind.(type) {
	case *kind.OneOf, *kind.AnyOf:
		return closest(e.Causes)
	}
	for _, cause := range e.Causes {
		all = append(all, findings(cause)...)
	}
	return all
}

// closest returns the findings of the alternative that the user probably meant: the one that fits to the
// greatest depth. If only the types differ, it returns all types.
func closest(alternatives []*jsonschema.ValidationError) (best []finding) {
	depth := func(all []finding) (n int) {
		for _, f := range all {
			n = max(n, len(f.path))
		}
		return n
	}
	for _, alternative := range alternatives {
		all := findings(alternative)
		switch {
		case best == nil || depth(all) > depth(best):
			best = all
		case depth(all) == depth(best) && len(all) == 1 && len(best) == 1 && len(all[0].want) > 0 && len(best[0].want) > 0:
			best[0].want = append(slices.Clip(best[0].want), all[0].want...)
		}
	}
	return best
}

// describe returns the findings of an error without causes.
func describe(e *jsonschema.ValidationError) (all []finding) {
	switch k := e.ErrorKind.(type) {
	case *kind.Type:
		return []finding{{path: e.InstanceLocation, got: k.Got, want: k.Want}}
	case *kind.AdditionalProperties:
		text := "there is no such setting"
		if len(e.InstanceLocation) == 1 { // the names of services, networks and so on
			text = "want a name of letters, digits, dots, - and _"
		}
		for _, key := range k.Properties {
			f := finding{path: append(slices.Clip(e.InstanceLocation), key), text: text}
			if key == "from" && slices.Contains(e.InstanceLocation, "ports") { // the field of --publish
				f.text = "want it below x-skep, such as x-skep: {from: [192.168.7.0/24]}"
			}
			all = append(all, f)
		}
		return all
	case *kind.Required:
		return []finding{{path: e.InstanceLocation, text: strings.Join(k.Missing, ", ") + " is missing"}}
	case *kind.Pattern: // the message of the library has the value, which can come from a variable
		return []finding{{path: e.InstanceLocation, text: "value must match " + k.Want, choice: true}}
	case *kind.Enum:
		return []finding{{path: e.InstanceLocation, text: k.LocalizedString(message.NewPrinter(language.English)), choice: true}}
	}
	return []finding{{path: e.InstanceLocation, text: e.ErrorKind.LocalizedString(message.NewPrinter(language.English))}}
}
