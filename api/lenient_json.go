package api

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"
)

// lenientJSONFormat returns a JSON format that tolerates common client quirks. PowerShell and Notepad add a byte
// order mark, and PHP and Python write computed integers as 52428800.0.
func lenientJSONFormat() huma.Format {
	f := huma.DefaultJSONFormat
	f.Unmarshal = unmarshalLenient
	return f
}

func unmarshalLenient(data []byte, v any) error {
	data = bytes.TrimPrefix(data, []byte("\ufeff"))
	err := json.Unmarshal(data, v)
	var typeErr *json.UnmarshalTypeError
	if !errors.As(err, &typeErr) || !strings.HasPrefix(typeErr.Value, "number") {
		return err
	}
	var value any
	d := json.NewDecoder(bytes.NewReader(data))
	d.UseNumber()
	if d.Decode(&value) != nil {
		return err
	}
	if data, err := json.Marshal(normalizeIntegers(value)); err == nil && json.Unmarshal(data, v) == nil {
		return nil
	}
	return err
}

// normalizeIntegers recursively rewrites whole numbers such as 5.0 or 5e7 in integer notation.
func normalizeIntegers(v any) any {
	switch v := v.(type) {
	case map[string]any:
		for k := range v {
			v[k] = normalizeIntegers(v[k])
		}
	case []any:
		for i := range v {
			v[i] = normalizeIntegers(v[i])
		}
	case json.Number:
		if f, err := v.Float64(); err == nil && f == math.Trunc(f) && math.Abs(f) < 1<<53 && strings.ContainsAny(string(v), ".eE") {
			return json.Number(strconv.FormatInt(int64(f), 10))
		}
	}
	return v
}
