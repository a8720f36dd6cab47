package conn

import (
	"slices"

	"google.golang.org/protobuf/proto"

	controlv1 "github.com/skep-project/skep/proto/skep/control/v1"
)

// maxPartValues is the number of ids, names or services in one part of a filter. Managers accept 1000 values in all, so
// this leaves room for those of the other fields.
const maxPartValues = 500

// filterParts returns filters that managers accept, and that together match the same objects as one with any number of ids,
// names or services.
func filterParts(filter *controlv1.Filter) (parts []*controlv1.Filter) {
	if !needsParts(filter) {
		return []*controlv1.Filter{filter}
	}
	long := slices.IndexFunc(longLists(filter), func(list *[]string) bool { return len(*list) > maxPartValues })
	for values := range slices.Chunk(*longLists(filter)[long], maxPartValues) {
		part := proto.CloneOf(filter)
		*longLists(part)[long] = values
		parts = append(parts, part)
	}
	return parts
}

// longLists returns the fields of a filter that commands fill with one value for each object.
func longLists(f *controlv1.Filter) []*[]string { return []*[]string{&f.Ids, &f.Names, &f.Services} }

func needsParts(f *controlv1.Filter) bool {
	return max(len(f.GetIds()), len(f.GetNames()), len(f.GetServices())) > maxPartValues
}

// filteredPages is Pages for each part of a filter.
func filteredPages[A Paged](filter *controlv1.Filter, read func(*controlv1.Filter, *controlv1.Page) (A, error), add func(A)) (last A, err error) {
	for _, part := range filterParts(filter) {
		if last, err = Pages(func(page *controlv1.Page) (A, error) { return read(part, page) }, add); err != nil {
			break
		}
	}
	return last, err
}

// distinct removes the objects whose key an earlier one has. Ids and names are prefixes, so several parts can match one object.
func distinct[T any](filter *controlv1.Filter, objects []T, key func(T) string) []T {
	if !needsParts(filter) {
		return objects
	}
	seen := make(map[string]bool, len(objects))
	return slices.DeleteFunc(objects, func(object T) bool {
		repeated := seen[key(object)]
		seen[key(object)] = true
		return repeated
	})
}
