package wire

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Changes returns the fields that differ between r.Before and r.After, formatted for display. Short values that are
// not JSON objects are returned as one Field without a name. For longer or multiline values of that kind, ok is
// false and the caller should display them as they are. Nothing is redacted, because the audit log contains no
// secrets.
func (r *AuditRecord) Changes() (out []Field, ok bool) {
	before, bok := parseJSONFields(r.Before)
	after, aok := parseJSONFields(r.After)
	switch {
	case bok && aok:
	case len(r.Before)+len(r.After) < 200 && !strings.Contains(r.Before+r.After, "\n"):
		return []Field{{Old: r.Before, New: r.After}}, true
	default:
		return nil, false
	}
	names := maps.Clone(before)
	maps.Copy(names, after)
	for _, name := range slices.Sorted(maps.Keys(names)) {
		if before[name] != after[name] && name != "version" {
			out = append(out, Field{Name: name, Old: before[name], New: after[name]})
		}
	}
	return out, true
}

// parseJSONFields returns the members of a JSON object, formatted for display. It returns false if text is not a
// JSON object. Empty text counts as an empty object.
func parseJSONFields(text string) (map[string]string, bool) {
	if text == "" {
		return map[string]string{}, true
	}
	d := json.NewDecoder(bytes.NewReader([]byte(text)))
	d.UseNumber()
	var object map[string]any
	if d.Decode(&object) != nil {
		return nil, false
	}
	out := map[string]string{}
	for name, value := range object {
		if out[name] = formatValue(value); name == "quota" {
			if n, err := strconv.ParseInt(out[name], 10, 64); err == nil {
				out[name] = mail.Size(n).String()
			}
		}
	}
	return out, true
}

func formatValue(value any) string {
	switch x := value.(type) {
	case nil:
		return ""
	case []any:
		var parts []string
		for _, item := range x {
			parts = append(parts, formatValue(item))
		}
		return strings.Join(parts, ", ")
	case map[string]any:
		b, _ := json.Marshal(x)
		return string(b)
	case bool:
		return map[bool]string{true: "yes", false: "no"}[x]
	}
	return fmt.Sprint(value)
}
