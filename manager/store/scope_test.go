package store

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// TestALaterKindOfObjectIsHiddenFromTeams fails if the scope shares a table without a filter that is not listed here.
func TestALaterKindOfObjectIsHiddenFromTeams(t *testing.T) {
	t.Parallel()
	whole := New().Snapshot()
	var shared []string
	for f, v := range reflect.ValueOf(whole.ForTeams(nil).state).Elem().Fields() {
		if !strings.HasPrefix(f.Type.Name(), "table[") {
			continue
		}
		all := reflect.ValueOf(whole.state).Elem().FieldByName(f.Name)
		if v.FieldByName("visible").IsNil() && v.FieldByName("trees").Pointer() == all.FieldByName("trees").Pointer() {
			shared = append(shared, f.Name)
		}
	}
	if want := []string{"nodes", "members", "answered"}; !slices.Equal(shared, want) {
		t.Errorf("teams read all of %v, want %v", shared, want)
	}
}
