package baton

import (
	"os"
	"reflect"
	"regexp"
	"slices"
	"testing"
)

func TestTheReadmeListsEveryOptionWithItsType(t *testing.T) {
	readme, err := os.ReadFile("README.md")
	if err != nil {
		t.Fatal(err)
	}
	var rows, fields []string
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\| `(\\S+)` \\|").FindAllSubmatch(readme, -1) {
		rows = append(rows, string(row[1])+" "+string(row[2]))
	}
	for _, field := range reflect.VisibleFields(reflect.TypeFor[Options]()) {
		if !field.Anonymous {
			fields = append(fields, field.Name+" "+field.Type.String())
		}
	}
	slices.Sort(rows)
	slices.Sort(fields)
	if !slices.Equal(rows, fields) {
		t.Errorf("README.md lists\n%q\nbut Options has\n%q", rows, fields)
	}
}
