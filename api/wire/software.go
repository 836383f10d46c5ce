package wire

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// ServerSoftware returns the names of the mail servers for which there are setup instructions.
func ServerSoftware() []string {
	return []string{"exchange", "exim", "kopano", "microsoft365", "plesk", "postfix", "qmail", "sendmail", "stalwart"}
}

// softwareAliases maps other names of mail servers, in lowercase and without separators, to those of ServerSoftware.
var softwareAliases = map[string]string{
	"microsoftexchange": "exchange", "msexchange": "exchange", "exchangeserver": "exchange", "microsoftexchangeserver": "exchange",
	"office365": "microsoft365", "o365": "microsoft365", "m365": "microsoft365", "ms365": "microsoft365",
	"exchangeonline": "microsoft365", "exchange365": "microsoft365", "zarafa": "kopano",
}

var softwareSeparators = regexp.MustCompile(`[\s_-]+`)

// ParseServerSoftware returns the name in ServerSoftware for a mail server's name as people write it, such as
// "Exchange 2019", "exim4" or "Office 365".
func ParseServerSoftware(text string) (string, error) {
	name := softwareSeparators.ReplaceAllString(strings.ToLower(text), "")
	for _, candidate := range []string{name, strings.TrimRight(name, "0123456789.")} {
		if alias, ok := softwareAliases[candidate]; ok {
			return alias, nil
		}
		if slices.Contains(ServerSoftware(), candidate) {
			return candidate, nil
		}
	}
	return "", fmt.Errorf("there are no instructions for %q; use one of %s", text, strings.Join(ServerSoftware(), ", "))
}
