package stackspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/skep-project/skep/internal/identityspec"
	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// identity translates x-skep.identity: true, false, or a mapping with options.
func (t *translator) identity(at Path, value any) *modelv1.ServiceIdentity {
	options, hasOptions := value.(map[string]any)
	switch text := fmt.Sprint(value); { // a variable gives a text
	case text == "false":
		return nil
	case !hasOptions && value != nil && text != "true":
		t.fault(at, "want true, false or a mapping with options")
	}
	out := &modelv1.ServiceIdentity{}
	for _, key := range slices.Sorted(maps.Keys(options)) {
		t.identityOption(at.With(key), out, key, options[key])
	}
	return out
}

func (t *translator) identityOption(at Path, i *modelv1.ServiceIdentity, key string, value any) {
	text, isText := value.(string)
	number, isNumber := value.(int)
	switch {
	case key == "tokens":
		i.Tokens = t.identityTokens(at, value)
		return
	case key == "login":
		text = fmt.Sprint(value)
	case !isText && !isNumber:
		t.fault(at, "want a text or a whole number")
		return
	case isNumber && key == "mode": // YAML has converted 0440
		text = fmt.Sprintf("%o", number)
	case isNumber:
		text = fmt.Sprint(number)
	}
	if key == "command" {
		i.Command = text
	} else if !slices.Contains(identityspec.OptionKeys, key) {
		t.fault(at, "want one of the keys %s, command and tokens", strings.Join(identityspec.OptionKeys, ", "))
	} else if err := identityspec.SetOption(i, key, text); err != nil {
		t.fault(at, "%v", err)
	}
}

// identityTokens translates a mapping from the name of each token to its audience, or to a list of them.
func (t *translator) identityTokens(at Path, value any) (tokens []*modelv1.IdentityToken) {
	byName, isMapping := value.(map[string]any)
	if !isMapping {
		t.fault(at, "want a mapping such as {vault: AUDIENCE}")
	}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		audiences, isList := byName[name].([]any)
		if !isList {
			audiences = []any{byName[name]}
		}
		token := &modelv1.IdentityToken{Name: name}
		for _, audience := range audiences {
			text, _ := audience.(string)
			token.Audience = append(token.Audience, text)
		}
		if err := identityspec.CheckAudience(token.GetAudience()); err != nil {
			t.fault(at.With(name), "%v", err)
		}
		tokens = append(tokens, token)
	}
	return tokens
}
