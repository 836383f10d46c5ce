package lists

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"bsmtpd/internal/textfile"
)

// maxReportedFields is the number of distinct ignored JSON fields that are reported for one file.
const maxReportedFields = 100

// readObjects reads JSON objects, one per line. It reports each ignored field once.
func readObjects(in io.Reader, defaults Entry, warn textfile.WarnFunc) iter.Seq2[Line, error] {
	schema, reported := fileSchema(), map[string]bool{}
	return parseLines(textfile.Lines(in, MaxLineBytes), func(line textfile.Line) ([]Entry, error) {
		e, err := parseObject(line.Text, defaults)
		if err != nil {
			return nil, err
		}
		ignored, err := ignoredFields(line.Text, e.Allow, schema)
		if err != nil {
			return nil, err
		}
		for _, name := range ignored {
			if warn != nil && !reported[name] && len(reported) < maxReportedFields {
				reported[name] = true
				warn(line.Number, fmt.Sprintf("field %q is ignored", name))
			}
		}
		return []Entry{e}, nil
	})
}

func parseObject(line string, e Entry) (Entry, error) {
	var o struct {
		Whom, List, Account, Domain, Reason, Until string
		Final                                      bool
	}
	if !utf8.ValidString(line) { // json.Unmarshal would replace the characters
		return e, errors.New("not UTF-8 text; save the file as UTF-8, or convert it with iconv")
	}
	if err := json.Unmarshal([]byte(line), &o); err != nil {
		return e, err
	}
	e.Final = e.Final || o.Final
	for _, f := range [][2]string{{"whom", o.Whom}, {"list", o.List}, {"account", o.Account}, {"domain", o.Domain}, {"reason", o.Reason}, {"until", o.Until}} {
		if f[1] != "" {
			if err := e.setColumn(f[0], f[1]); err != nil {
				return e, err
			}
		}
	}
	if e.Pattern == "" {
		return e, errors.New("the field \"whom\" is missing")
	}
	return e, nil
}

// confirmsActive reports whether a field only confirms that its entry is in force.
func confirmsActive(name, value string) bool {
	yes, known := textfile.ParseBool(value)
	switch strings.TrimPrefix(strings.ToLower(strings.ReplaceAll(name, "_", "")), "is") {
	case "active", "enabled", "valid":
		return known && yes
	case "inactive", "disabled", "deleted", "expired":
		return known && !yes
	case "status", "state":
		return strings.EqualFold(value, "active") || strings.EqualFold(value, "enabled")
	}
	return false
}

// ignoredFields returns the unknown fields of a JSON object. allow is the action of the entry parsed from it. It
// returns an error if ignoring a field could change whose mail is rejected, or for how long.
func ignoredFields(line string, allow bool, schema textfile.Schema) (ignored []string, err error) {
	var fields map[string]any
	if err := json.Unmarshal([]byte(line), &fields); err != nil {
		return nil, err
	}
	names := slices.Sorted(maps.Keys(fields)) //deterministic: sorted
	has := func(names []string, name string) bool {
		return slices.ContainsFunc(names, func(n string) bool { return strings.EqualFold(n, name) })
	}
	missing := slices.DeleteFunc(Columns(), func(column string) bool { return column == "reason" || has(names, column) })
	for _, name := range names {
		if has(schema.Names, name) || name == "by" || name == "at" { // the last two are in the output of "block list"
			continue
		}
		value := fields[name]
		text, _ := value.(string)
		verbAllows, isVerb := parseVerb(text)
		similar := slices.IndexFunc(missing, func(column string) bool { return schema.Resembles(name, column) })
		switch {
		case value == nil, value == "", strings.HasPrefix(name, "#"), isVerb && verbAllows == allow:
		case isVerb && slices.Contains(missing, "list"):
			return nil, fmt.Errorf("field %q says %q; rename it to list, or put # before its name to ignore it", name, text)
		case similar >= 0:
			return nil, fmt.Errorf("field %q is unknown but resembles %q; rename it and check its value, or put # before its name to ignore it", name, missing[similar])
		case !confirmsActive(name, fmt.Sprint(value)):
			if err := checkIgnorable("field", name); err != nil {
				return nil, err
			}
		}
		ignored = append(ignored, name)
	}
	return ignored, nil
}
