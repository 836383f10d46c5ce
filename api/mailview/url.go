package mailview

import (
	"net/url"
	"regexp"
	"strings"
)

var (
	schemeRE = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9+.-]*:`)
	// hostPortRE matches the hosts that every browser reads in the same way.
	hostPortRE = lazyRegexp(`^([\pL\pN\pM._-]+|\[[0-9a-f:.]+\])(?::\d*)?$`)
	percentRE  = regexp.MustCompile(`%(?:[0-9A-Fa-f]{2})?`)
)

// resolveURL returns the absolute form of an HTTP, HTTPS, mailto or tel URL, and "" for any other. host is empty for
// the last two. base may be nil.
//
// It follows the WHATWG URL Standard, as browsers do, which accepts more than package url: line breaks, a "%" without
// digits, backslashes, and any number of slashes before the host.
func resolveURL(base *url.URL, ref string) (resolved, host string) {
	ref = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7F {
			return -1
		}
		return r
	}, ref)
	ref = strings.ReplaceAll(strings.Trim(ref, " "), " ", "%20")
	scheme := strings.ToLower(schemeRE.FindString(ref))
	if scheme == "mailto:" || scheme == "tel:" {
		return scheme + ref[len(scheme):], ""
	}
	pathEnd := strings.IndexAny(ref+"?", "?#")
	ref = strings.ReplaceAll(ref[len(scheme):pathEnd], `\`, "/") + ref[pathEnd:]
	switch {
	case scheme == "http:" || scheme == "https:":
	case scheme != "":
		return "", ""
	case strings.HasPrefix(ref, "//"):
		scheme = "https:"
	case base != nil && ref != "":
		u, err := base.Parse(escapeStrayPercents(ref))
		if err != nil || !u.IsAbs() {
			return "", ""
		}
		return resolveURL(nil, u.String())
	case strings.HasPrefix(strings.ToLower(ref), "www."): // as in Outlook
		scheme = "http:"
	default:
		return "", ""
	}
	ref = strings.TrimLeft(ref, "/")
	authority := ref[:strings.IndexAny(ref+"/", "/?#")]
	user := authority[:strings.LastIndexByte(authority, '@')+1]
	hostPort, err := url.PathUnescape(authority[len(user):])
	match := hostPortRE().FindStringSubmatch(strings.ToLower(hostPort))
	if err != nil || match == nil {
		return "", ""
	}
	return scheme + "//" + user + match[0] + ref[len(authority):], match[1]
}

// escapeStrayPercents escapes each "%" that does not start an escape, so that package url accepts the URL.
func escapeStrayPercents(s string) string {
	return percentRE.ReplaceAllStringFunc(s, func(escape string) string {
		if escape == "%" {
			return "%25"
		}
		return escape
	})
}

// remoteImageURL returns the URL of a remote image, upgraded to HTTPS, or "" if src is not an HTTP or HTTPS URL.
func remoteImageURL(base *url.URL, src string) string {
	resolved, host := resolveURL(base, src)
	if host == "" {
		return ""
	}
	_, rest, _ := strings.Cut(resolved, ":")
	return "https:" + rest
}
