package i18n

import _ "embed"

//go:embed causes_en.txt
var causesEN string

//go:embed causes_nl.txt
var causesNL string

var causes = map[string]Catalog{"en": Parse(causesEN), "nl": Parse(causesNL)}

// Causes returns the catalog that explains why a message was not simply accepted, keyed by the cause names of
// package filter/policy. It falls back to English for an unknown language.
func Causes(lang string) Catalog {
	if c, ok := causes[lang]; ok {
		return c
	}
	return causes["en"]
}
