package composefile

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/consts"
	"go.yaml.in/yaml/v4"
)

// isOwnKey reports whether a key is meant for Skep: it is x-skep, or a misspelling that begins with it.
func isOwnKey(key string) bool { return strings.HasPrefix(strings.ToLower(key), "x-skep") }

// checkTopLevel returns an error for each key of Skep at the top level of a file, unless the key holds an anchor. Such a key has
// no effect, and is usually the setting of a service with the wrong indentation. Package stackspec checks all other places.
func (f *File) checkTopLevel() error {
	var faults []error
	for _, d := range slices.Concat(f.documents, f.others) {
		for i := 0; d.root.Kind == yaml.MappingNode && i+1 < len(d.root.Content); i += 2 {
			key, value := d.root.Content[i], d.root.Content[i+1]
			names := []string{key.Value}
			if key.Value == mergeKey {
				names = mergedKeys(value, make(map[*yaml.Node]bool))
			}
			for _, name := range names {
				if isOwnKey(name) && !holdsAnchor(value) {
					faults = append(faults, fmt.Errorf("%s: %s: want it directly below a service, beside image; at the top level, it can only hold YAML anchors",
						Place{File: d.file, Line: key.Line}, name))
				}
			}
		}
	}
	return errors.Join(faults...)
}

// mergedKeys returns the keys that a mapping gets from the value of its merge key. Anchors can contain themselves.
func mergedKeys(n *yaml.Node, seen map[*yaml.Node]bool) (keys []string) {
	if seen[n] {
		return nil
	}
	seen[n] = true
	if n.Kind == yaml.AliasNode {
		return mergedKeys(n.Alias, seen)
	}
	for i, item := range n.Content {
		switch {
		case n.Kind == yaml.SequenceNode, i%2 == 1 && n.Content[i-1].Value == mergeKey:
			keys = append(keys, mergedKeys(item, seen)...)
		case i%2 == 0:
			keys = append(keys, item.Value)
		}
	}
	return keys
}

// holdsAnchor reports whether a node, or a node below it, defines an anchor.
func holdsAnchor(n *yaml.Node) bool {
	return n.Anchor != "" || slices.ContainsFunc(n.Content, holdsAnchor)
}

// dropAnchorHolders removes the keys of Skep from the top level of a model. A model has no anchors, so checkTopLevel would
// refuse a file that is written from it.
func dropAnchorHolders(model map[string]any) {
	maps.DeleteFunc(model, func(key string, _ any) bool { return isOwnKey(key) })
}

// groupExtensions moves the keys that begin with "x-" to where loader.Transform expects extensions, in a part of a model and all
// parts below it. target is the type that the part is decoded into. Only a struct has extensions. The keys of a map, such as
// labels or variables, are chosen by the user and stay as they are.
func groupExtensions(part any, target reflect.Type) {
	mapping, _ := part.(map[string]any)
	switch target.Kind() {
	case reflect.Pointer:
		groupExtensions(part, target.Elem())
	case reflect.Slice:
		list, _ := part.([]any)
		for _, item := range list {
			groupExtensions(item, target.Elem())
		}
	case reflect.Map:
		for _, value := range mapping {
			groupExtensions(value, target.Elem())
		}
	case reflect.Struct:
		for _, field := range reflect.VisibleFields(target) {
			if key, _, _ := strings.Cut(field.Tag.Get("yaml"), ","); mapping[key] != nil {
				groupExtensions(mapping[key], field.Type)
			}
		}
		extensions := make(map[string]any)
		for key, value := range mapping {
			if strings.HasPrefix(key, "x-") {
				extensions[key] = value
				delete(mapping, key)
			}
		}
		if len(extensions) > 0 {
			mapping[consts.Extensions] = extensions
		}
	default:
	}
}
