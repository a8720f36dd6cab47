package dockerapi

import (
	"fmt"
	"strings"
)

// itemKeys lists the lists that the swarm returns in another order or without empty items, each with the settings by which
// their items are known. "Protocol=tcp" means that a missing protocol is tcp.
var itemKeys = map[string][]string{
	"EndpointSpec.Ports":                 {"TargetPort", "PublishedPort", "Protocol=tcp", "PublishMode=ingress"},
	"IPAM.Config":                        {"Subnet"},
	"TaskTemplate.Placement.Preferences": {"Spread"},
	"TaskTemplate.Resources.Reservations.GenericResources": {"DiscreteResourceSpec"},
}

// An itemIndex finds the objects of a list by their keys, so that two long lists can be compared.
type itemIndex struct {
	list  []any
	keys  []string
	texts []string       // the values of the keys, for each object
	first map[string]int // the first object with a text
}

// newItemIndex returns an index of a list. Without keys, it finds nothing.
func newItemIndex(list []any, keys []string) itemIndex {
	ii := itemIndex{list: list, keys: keys, first: map[string]int{}}
	if len(keys) == 0 {
		return ii
	}
	for i, item := range list {
		text := ii.textOf(item)
		if _, ok := ii.first[text]; !ok {
			ii.first[text] = i
		}
		ii.texts = append(ii.texts, text)
	}
	return ii
}

// find returns the object with the same keys as item: the one at the same position, or else the first.
func (ii itemIndex) find(item any, at int) (any, bool) {
	text := ii.textOf(item)
	if text == "" {
		return nil, false
	}
	if at < len(ii.texts) && ii.texts[at] == text {
		return ii.list[at], true
	}
	i, ok := ii.first[text]
	if !ok {
		return nil, false
	}
	return ii.list[i], true
}

// textOf returns the values of the keys, and "" for what is no object.
func (ii itemIndex) textOf(item any) string {
	object, _ := item.(map[string]any)
	if object == nil || len(ii.keys) == 0 {
		return ""
	}
	var b strings.Builder
	for _, key := range ii.keys {
		name, standard, _ := strings.Cut(key, "=")
		text := ""
		if value := valueIn(object, name); !isEmpty(value) {
			text = fmt.Sprint(value)
		}
		if text == standard {
			text = ""
		}
		fmt.Fprintf(&b, "%q ", text)
	}
	return b.String()
}
