package mailview

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
)

// Limits for the style sheets of one HTML part. Anything that exceeds them is dropped.
const (
	maxSheetBytes       = 256 << 10
	maxSelectors        = 2000
	maxDeclarationBytes = 300
)

// styleSheet holds the sanitized rules of the <style> elements in an HTML part. The sender's CSS is never copied to
// the page: selectors are rebuilt from their parsed form, and declarations pass sanitizeStyle.
type styleSheet struct {
	rules       []styleRule
	tracked     []trackedRule // in cascade order after sortTracked
	sourceBytes int
	selectors   int
}

// styleRule is a CSS rule.
type styleRule struct {
	media        string // a query for the window's width, or "" if the rule always applies
	selectors    []selector
	declarations []string
}

// trackedRule is a selector with the declarations that a styleTracker follows.
type trackedRule struct {
	selector     selector
	declarations []string
}

var (
	cssCommentRE = regexp.MustCompile(`(?s)/\*.*?(?:\*/|$)|<!--|-->`)
	// widthQueryRE matches a media query for screens, with optional conditions on the width.
	widthQueryRE = lazyRegexp(`^(?:(?:only )?(?:screen|all)|` + widthCondition + `)(?: ?and ` + widthCondition + `)*$`)
	// closedQuotesRE matches a declaration in which every string ends, so that it cannot extend into the next rule.
	closedQuotesRE = regexp.MustCompile(`^(?:[^'"]|'[^'\r\n\f]*'|"[^"\r\n\f]*")*$`)
)

const widthCondition = `\( ?(?:min|max)-(?:device-)?width ?: ?[\d.]+(?:px|r?em) ?\)`

// add adds the content of a <style> element with a media attribute, which may be empty.
func (s *styleSheet) add(css, media string) {
	if s.sourceBytes+len(css) > maxSheetBytes {
		return
	}
	s.sourceBytes += len(css)
	media, ok := parseMedia(media)
	if !ok {
		return
	}
	for prelude, block, rest := cutRule(cssCommentRE.ReplaceAllLiteralString(css, "")); prelude+block+rest != ""; prelude, block, rest = cutRule(rest) {
		query, isMedia := strings.CutPrefix(strings.ToLower(prelude), "@media")
		if !isMedia {
			s.addRule(media, prelude, block)
		} else if query, ok = parseMedia(query); ok {
			for prelude, inner, rest := cutRule(block); prelude+inner+rest != ""; prelude, inner, rest = cutRule(rest) {
				s.addRule(cmp.Or(query, media), prelude, inner)
			}
		}
	}
}

// cutRule splits off the first rule that has a block. It skips the statements before it, such as @import.
func cutRule(css string) (prelude, block, rest string) {
	prelude, css, found := strings.Cut(css, "{")
	if !found {
		return "", "", ""
	}
	prelude = strings.TrimSpace(prelude[strings.LastIndexAny(prelude, ";}")+1:])
	for i, depth := 0, 1; i < len(css); i++ {
		switch css[i] {
		case '{':
			depth++
		case '}':
			if depth--; depth == 0 {
				return prelude, css[:i], css[i+1:]
			}
		}
	}
	return prelude, css, ""
}

// parseMedia returns the width queries in a media query list, or "" if it matches every screen. ok is false if the
// list depends only on other features. That includes dark mode, because the page is always light.
func parseMedia(list string) (media string, ok bool) {
	if len(list) > maxDeclarationBytes {
		return "", false
	}
	var queries []string
	for query := range strings.SplitSeq(strings.ToLower(cmp.Or(strings.TrimSpace(list), "all")), ",") {
		switch query = strings.Join(strings.Fields(query), " "); {
		case !widthQueryRE().MatchString(query):
		case !strings.Contains(query, "("):
			return "", true
		default:
			queries = append(queries, query)
		}
	}
	return strings.Join(queries, ","), len(queries) > 0
}

// addRule adds a rule, without its unsupported selectors and declarations.
func (s *styleSheet) addRule(media, selectors, block string) {
	if strings.HasPrefix(selectors, "@") {
		return
	}
	rule, isAnimated := styleRule{media: media}, strings.Contains(block, "animation")
	var tracked []string
	for decl := range strings.SplitSeq(sanitizeStyle(block), ";") {
		name, _, _ := strings.Cut(decl, ":")
		isColor := name == "color" || name == "background" || name == "background-color"
		switch {
		case decl == "" || len(decl) > maxDeclarationBytes || !closedQuotesRE.MatchString(decl):
		case isColor && media != "": // the window's width is unknown, so the contrast could not be checked
		case isAnimated && (name == "opacity" || name == "visibility"): // the animation that reveals the element is dropped
		default:
			if rule.declarations = append(rule.declarations, decl); media == "" && (isColor || name == "display") {
				tracked = append(tracked, decl)
			}
		}
	}
	for text := range strings.SplitSeq(selectors, ",") {
		if len(rule.declarations) == 0 || s.selectors == maxSelectors {
			break
		}
		if sel := parseSelector(text); sel != nil {
			s.selectors, rule.selectors = s.selectors+1, append(rule.selectors, sel)
			if len(tracked) > 0 {
				s.tracked = append(s.tracked, trackedRule{sel, tracked})
			}
		}
	}
	if len(rule.selectors) > 0 {
		s.rules = append(s.rules, rule)
	}
}

// sortTracked sorts the tracked rules so that later ones take precedence.
func (s *styleSheet) sortTracked() {
	slices.SortStableFunc(s.tracked, func(a, b trackedRule) int { return a.selector.specificity() - b.selector.specificity() })
}

// css returns the rules, restricted to the descendants of the element that scope selects.
func (s *styleSheet) css(scope string) string {
	var b strings.Builder
	media := ""
	for _, rule := range s.rules {
		if rule.media != media {
			if media != "" {
				b.WriteString("}")
			}
			if media = rule.media; media != "" {
				b.WriteString("@media " + media + "{")
			}
		}
		var selectors []string
		for _, sel := range rule.selectors {
			selectors = append(selectors, scope+sel.String())
		}
		b.WriteString(strings.Join(selectors, ",") + "{" + strings.Join(rule.declarations, ";") + "}")
	}
	if media != "" {
		b.WriteString("}")
	}
	return b.String()
}
