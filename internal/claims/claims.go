// Package claims reads the claims of a JSON Web Token as names with texts, the form in which rules match them and in which
// "ctl login --show-claims" prints them.
//
// It verifies nothing: package manager/login does.
//
// Invariant: no error quotes the input.
package claims

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

const (
	// MaxToken limits a token in bytes. A longer one is refused. One with 200 groups has about 12 KiB.
	MaxToken = 32 << 10
	// MaxName limits the name of a claim in bytes. A Set leaves out longer ones.
	MaxName = 128
)

// A Set has the values of each claim. A list has any number of values, and every other claim one. The members of an object
// have names such as "kubernetes.io.namespace". Null, and objects or lists inside a list, have no value.
type Set map[string][]string

// OfToken returns the claims of a token in compact form.
func OfToken(token string) (Set, error) {
	if len(token) > MaxToken {
		return nil, fmt.Errorf("it has %d bytes: at most %d", len(token), MaxToken)
	}
	parts := strings.Split(token, ".")
	if len(parts) != 3 {
		return nil, errors.New("it is no JSON Web Token: want three parts separated by dots")
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return nil, errors.New("it is no JSON Web Token: its claims are not in base64url")
	}
	var object map[string]any
	d := json.NewDecoder(bytes.NewReader(payload))
	d.UseNumber() // an id keeps all its digits
	if err := d.Decode(&object); err != nil || object == nil || d.More() {
		return nil, errors.New("it is no JSON Web Token: its claims are not a JSON object")
	}
	s := Set{}
	if !s.add("", object) {
		return nil, errors.New("it has a claim twice, with a dot in its name and inside an object")
	}
	return s, nil
}

// add adds the members of an object. It returns false if a name occurs twice.
func (s Set) add(prefix string, object map[string]any) bool {
	for key, value := range object {
		if len(prefix)+len(key) > MaxName {
			continue
		}
		name := prefix + key
		if members, ok := value.(map[string]any); ok {
			if !s.add(name+".", members) {
				return false
			}
			continue
		}
		if _, twice := s[name]; twice {
			return false
		}
		s[name] = texts(value)
	}
	return true
}

func texts(value any) (all []string) {
	list, isList := value.([]any)
	if !isList {
		list = []any{value}
	}
	for _, v := range list {
		switch v := v.(type) {
		case string:
			all = append(all, v)
		case json.Number:
			all = append(all, v.String())
		case bool:
			all = append(all, strconv.FormatBool(v))
		}
	}
	return all
}

// Has reports whether the token has the claim, with any number of values.
func (s Set) Has(name string) bool {
	_, has := s[name]
	return has
}

// One returns the value of a claim, or "" unless it has exactly one.
func (s Set) One(name string) string {
	if len(s[name]) != 1 {
		return ""
	}
	return s[name][0]
}
