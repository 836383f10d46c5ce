package i18n

import _ "embed"

//go:embed causes_en.txt
var causesEN string

//go:embed causes_nl.txt
var causesNL string

var causes = map[string]Catalog{"en": Parse(causesEN), "nl": Parse(causesNL)}

// Causes has a sentence for each cause of filter/policy, by its name: why a message was not simply taken. In a
// language that is not there it is the English one.
func Causes(lang string) Catalog {
	if c, ok := causes[lang]; ok {
		return c
	}
	return causes["en"]
}
