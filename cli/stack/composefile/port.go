package composefile

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/template"
	"github.com/compose-spec/compose-go/v2/types"
	"go.yaml.in/yaml/v4"
)

// wrongPorts returns an error for each port in the short form, "8080:80", that is invalid. compose-go returns only the first
// one, without its place.
func (f *File) wrongPorts() (faults []error) {
	for _, d := range f.documents {
		d.visitItems("ports", func(path string, v *yaml.Node) {
			if v.Kind != yaml.ScalarNode {
				return
			}
			text, _ := template.Substitute(v.Value, f.LookupEnv) // checkVariables returns the error
			if _, err := types.ParsePortConfig(text); err != nil {
				faults = append(faults, fmt.Errorf("%s: %s: %w", Place{File: d.file, Line: v.Line}, path, err))
			}
		})
	}
	return faults
}

// A portID tells the items under ports apart as compose-go does when it merges: of several with one portID, the last one stays.
type portID struct {
	hostIP, published, target, protocol string
	// numeric reports that published is a number, not a text.
	numeric bool
}

// nodePort returns the port that the item takes on the nodes, or "" if the managers choose one.
func (p portID) nodePort() string {
	if p.published == "" || p.published == "0" {
		return ""
	}
	return p.published + "/" + strings.ToLower(p.protocol)
}

// newPortID returns the portID of an item in the long form, whose settings text returns.
func newPortID(text func(key string) string, numeric bool) portID {
	return portID{cmp.Or(text("host_ip"), "0.0.0.0"), text("published"), text("target"), cmp.Or(text("protocol"), "tcp"), numeric}
}

// writtenPorts returns the ports of a definition by their ports on the nodes.
func writtenPorts(d definition) map[string][]portID {
	all := make(map[string][]portID)
	add := func(p portID) { all[p.nodePort()] = append(all[p.nodePort()], p) }
	for _, item := range items(setting(d.node, "ports")) {
		if published := setting(item, "published"); published != nil {
			add(newPortID(func(key string) string { return textOf(setting(item, key)) }, published.Tag == "!!int"))
			continue
		}
		ports, _ := types.ParsePortConfig(item.Value) // compose-go returns the error
		for _, p := range ports {
			add(portID{cmp.Or(p.HostIP, "0.0.0.0"), p.Published, fmt.Sprint(p.Target), p.Protocol, false})
		}
	}
	return all
}

// mergedPort returns the portID of an item in the model of compose-go.
func mergedPort(item any) portID {
	settings, _ := item.(map[string]any) // an item with variables that are not replaced is a text
	_, numeric := settings["published"].(int)
	return newPortID(func(key string) string { return fmt.Sprint(cmp.Or(settings[key], "")) }, numeric)
}

// dropReplacedPorts removes each port whose number and protocol a later layer of its service publishes again. compose-go keeps
// both items unless they also have the same address, target and spelling. Items of one layer never replace each other.
func (o outline) dropReplacedPorts(model map[string]any) {
	all, _ := model["services"].(map[string]any)
	for name, one := range all {
		service, _ := one.(map[string]any)
		ports, _ := service["ports"].([]any)
		if len(ports) < 2 || len(o.layers[name]) < 2 {
			continue
		}
		last := make(map[string][]portID)
		for _, d := range o.layers[name] {
			maps.Copy(last, writtenPorts(d))
		}
		isLast := func(p portID) bool { return p.nodePort() == "" || slices.Contains(last[p.nodePort()], p) }
		replaced := make(map[string]bool)
		for _, item := range ports {
			if p := mergedPort(item); isLast(p) {
				replaced[p.nodePort()] = true
			}
		}
		service["ports"] = slices.DeleteFunc(ports, func(item any) bool {
			p := mergedPort(item)
			return replaced[p.nodePort()] && !isLast(p)
		})
	}
}
