package spec

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	modelv1 "github.com/skep-project/skep/proto/skep/model/v1"
)

// changeFiles applies the flags NAME-rm and NAME-add to the secrets or configs of a service.
func (p *parser) changeFiles(name string, have []*modelv1.FileReference) []*modelv1.FileReference {
	added, key := parseEach(p, name+"-add", ParseFile), (*modelv1.FileReference).GetName
	if usesOtherName(p, name+"-rm", have, added, key, func(r *modelv1.FileReference) []string { return []string{r.GetTarget(), path.Base(r.GetTarget())} }) {
		return have
	}
	return append(slices.Clone(remove(p, name+"-rm", have, key)), added...)
}

// ParseFile parses "db" or "source=db,target=password,uid=1000,gid=1000,mode=0400". The manager
// fills in missing fields.
func ParseFile(text string) (*modelv1.FileReference, error) {
	const want = "want NAME or source=NAME,target=FILE,uid=ID,gid=ID,mode=0444"
	if !strings.Contains(text, "=") {
		text = strings.TrimSpace(text)
		if text == "" || strings.ContainsAny(text, ", ") {
			return nil, errors.New(want)
		}
		return &modelv1.FileReference{Name: text}, nil
	}
	fields, err := csvFields(text)
	if err != nil {
		return nil, errors.New(want)
	}
	r, faults := &modelv1.FileReference{}, []error{}
	for _, field := range fields {
		key, value, _ := strings.Cut(field, "=")
		value = strings.TrimSpace(value)
		err = nil
		switch key = strings.ToLower(strings.TrimSpace(key)); key {
		case "source", "src":
			r.Name = value
		case "target":
			r.Target = value
		case "uid":
			r.Uid, err = fileOwner(key, value)
		case "gid":
			r.Gid, err = fileOwner(key, value)
		case "mode":
			r.Mode, err = fileMode(value)
		default:
			err = fmt.Errorf("unknown field %s", quote(key))
		}
		faults = append(faults, err)
	}
	if r.GetName() == "" {
		faults = append(faults, errors.New("source is missing"))
	}
	if err := joinFaults(faults...); err != nil {
		return nil, err
	}
	return r, nil
}

func fileOwner(key, value string) (uint32, error) {
	n, err := strconv.ParseUint(value, 10, 31)
	if err != nil {
		return 0, fmt.Errorf("%s %s: want a number, because the names of the container's users are not known", key, quote(value))
	}
	return uint32(n), nil
}

// fileMode parses an octal mode. Docker reads 440 as a decimal number, which no one means, so the
// leading 0 is required.
func fileMode(value string) (*uint32, error) {
	n, err := strconv.ParseUint(value, 0, 32)
	if err != nil || n > 0o7777 || !strings.HasPrefix(value, "0") {
		return nil, fmt.Errorf("mode %s: want an octal mode with a leading 0, such as 0440", quote(value))
	}
	return new(uint32(n)), nil
}
