package mailview

import (
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/html"
)

var (
	cssPropertyRE = lazyRegexp(`^(?:(?:background|border|font|list-style|margin|padding|text)(?:-[a-z-]+)?|(?:max-|min-)?(?:width|height)|` +
		`box-sizing|clear|color|direction|display|float|letter-spacing|line-height|opacity|overflow|table-layout|vertical-align|visibility|white-space|word-break|word-wrap)$`)
	// Parentheses are allowed only in color functions, which rules out url() and computed values.
	cssValueRE = lazyRegexp(`^(?:[\pL\pN\s#%,.'"!/_-]|(?:rgb|hsl)a?\([\d\s%,./]*\))+$`)
	cssURLRE   = regexp.MustCompile(`(?i)url\([^)]*\)`)
	// cssWordRE matches the words of a value that may be colors.
	cssWordRE = regexp.MustCompile(`#[0-9a-f]+|(?:rgb|hsl)a?\([\d\s%,./]*\)|[a-z]+`)
	numberRE  = regexp.MustCompile(`([\d.]+)(%?)`)
)

// sanitizeStyle returns the declarations of a style attribute that have an allowed presentational property and a
// safe value. A background with an image or a gradient is reduced to its first color.
func sanitizeStyle(css string) string {
	var allowed []string
	for decl := range strings.SplitSeq(cssURLRE.ReplaceAllLiteralString(css, "()"), ";") { // a URL may contain semicolons
		name, value, _ := strings.Cut(decl, ":")
		switch name = strings.ToLower(strings.TrimSpace(name)); {
		case cssPropertyRE().MatchString(name) && cssValueRE().MatchString(value):
			allowed = append(allowed, name+":"+strings.TrimSpace(value))
		case name == "background" || name == "background-image":
			if c, ok := findColor(value); ok {
				allowed = append(allowed, "background-color:"+c.css)
			}
		}
	}
	return strings.Join(allowed, ";")
}

// bodyStyle returns the colors and fonts that a <body> tag sets, as a style attribute.
func bodyStyle(t html.Token) string {
	css := "background-color:" + legacyColor(attribute(t, "bgcolor")) + ";color:" + legacyColor(attribute(t, "text")) + ";" + attribute(t, "style")
	return strings.Join(slices.DeleteFunc(strings.Split(sanitizeStyle(css), ";"), func(decl string) bool {
		return !slices.ContainsFunc([]string{"background", "color", "font", "direction"}, func(prefix string) bool { return strings.HasPrefix(decl, prefix) })
	}), ";")
}

// legacyColor converts a color attribute, in which the "#" is optional, to CSS.
func legacyColor(value string) string {
	if _, err := strconv.ParseUint(value, 16, 24); err == nil && len(value) == 6 {
		return "#" + value
	}
	return value
}

// color is a CSS color.
type color struct {
	css       string
	lightness float64 // from 0 for black to 1 for white; NaN if it is unknown
}

// The named CSS colors that are nearly white or nearly black, and the most common of the others.
const (
	lightColors = " white snow ivory azure aliceblue ghostwhite floralwhite whitesmoke seashell mintcream honeydew linen oldlace beige cornsilk " +
		"lightyellow lightcyan lemonchiffon lavender lavenderblush antiquewhite papayawhip mistyrose yellow "
	darkColors  = " black navy darkblue midnightblue mediumblue blue maroon darkred indigo "
	otherColors = " red green gray grey silver teal purple olive orange lime aqua cyan fuchsia magenta brown gold pink crimson darkgreen darkgray " +
		"lightgray lightgrey lightblue steelblue royalblue "
)

// findColor returns the first color in a CSS value, skipping those that are mostly transparent.
func findColor(value string) (c color, ok bool) {
	const maxWords, maxWordBytes = 50, 50
	for _, word := range cssWordRE.FindAllString(strings.ToLower(value), maxWords) {
		var channels []float64 // red, green, blue and optionally alpha, from 0 to 1
		switch padded := " " + word + " "; {
		case len(word) > maxWordBytes: // readableStyle repeats the color for every piece of text
		case strings.Contains(lightColors, padded):
			return color{word, 1}, true
		case strings.Contains(darkColors, padded):
			return color{word, 0.1}, true
		case strings.Contains(otherColors, padded):
			return color{word, 0.5}, true
		case word[0] == '#':
			channels = hexChannels(word[1:])
		case strings.HasSuffix(word, ")"):
			channels = functionChannels(word)
		}
		if len(channels) == 3 || len(channels) == 4 && channels[3] >= 0.5 {
			return color{word, 0.299*channels[0] + 0.587*channels[1] + 0.114*channels[2]}, true
		}
	}
	return color{}, false
}

func hexChannels(digits string) (channels []float64) {
	width, scale := 2, 255.0
	if len(digits) <= 4 {
		width, scale = 1, 15
	}
	if len(digits)%width != 0 || len(digits) > 8 {
		return nil
	}
	for ; digits != ""; digits = digits[width:] {
		n, _ := strconv.ParseUint(digits[:width], 16, 8)
		channels = append(channels, float64(n)/scale)
	}
	return channels
}

// functionChannels parses rgb() and hsl(). It returns the latter as a gray of the same lightness.
func functionChannels(function string) (channels []float64) {
	for i, match := range numberRE.FindAllStringSubmatch(function, 4) {
		n, _ := strconv.ParseFloat(match[1], 64)
		if match[2] == "%" {
			n /= 100
		} else if i < 3 {
			n /= 255
		}
		channels = append(channels, min(n, 1))
	}
	if len(channels) >= 3 && strings.HasPrefix(function, "hsl") {
		channels[0], channels[1] = channels[2], channels[2]
	}
	return channels
}

// maxOpenElements limits the nesting of the elements whose colors are tracked.
const maxOpenElements = 256

// minContrast is the difference in lightness below which text cannot be read.
const minContrast = 0.13

// openElement is an element whose end tag has not been seen, with the colors of its text.
type openElement struct {
	element
	text, background color
}

// matchStepsPerByte limits the work of matching selectors, relative to the size of the HTML part.
const matchStepsPerByte = 20

// styleTracker follows the colors of the text in an HTML part. Background images are removed, so text can lose the
// background that it was written for.
type styleTracker struct {
	open  []openElement
	rules []trackedRule
	steps int // remaining; the rules are ignored once there are none
}

func newStyleTracker(d *document) styleTracker {
	return styleTracker{rules: d.sheet.tracked, steps: matchStepsPerByte * len(d.source)}
}

// cascade returns the declarations of the matching rules and of a style attribute. Later ones take precedence.
func (c *styleTracker) cascade(e element, style string) []string {
	var normal, important []string
	add := func(decl string) {
		if strings.Contains(decl, "!") {
			important = append(important, decl)
		} else {
			normal = append(normal, decl)
		}
	}
	for i := 0; i < len(c.rules) && c.steps > 0; i++ {
		ok, steps := c.rules[i].selector.matches(e, c.open)
		if c.steps -= steps; !ok {
			continue
		}
		for _, decl := range c.rules[i].declarations {
			c.steps -= len(decl)
			add(decl)
		}
	}
	for decl := range strings.SplitSeq(style, ";") {
		add(decl)
	}
	return append(normal, important...)
}

func (c *styleTracker) current() openElement {
	if len(c.open) == 0 {
		return openElement{text: color{darkText, 0.1}, background: color{"#fff", 1}}
	}
	return c.open[len(c.open)-1]
}

// start handles a start tag with its sanitized style attribute. It reports whether the element has display:none.
func (c *styleTracker) start(t html.Token, style string) (isHidden bool) {
	switch t.Data {
	case "br", "hr", "img", "col", "wbr", "meta", "link", "base", "input", "html", "head":
		return false
	case "td", "th": // the end tags of these elements are optional
		c.end("td")
		c.end("th")
	case "tr", "p", "a":
		c.end(t.Data)
	}
	e := c.current()
	e.element = newElement(t)
	switch t.Data {
	case "a":
		if attribute(t, "href") != "" {
			e.text = color{"blue", 0.1}
		}
	case "font":
		e.text.set(legacyColor(attribute(t, "color")))
	case "table", "thead", "tbody", "tfoot", "tr", "td", "th":
		e.background.set(legacyColor(attribute(t, "bgcolor")))
	}
	for _, decl := range c.cascade(e.element, style) {
		switch name, value, _ := strings.Cut(decl, ":"); name {
		case "color":
			e.text.set(value)
		case "background", "background-color":
			e.background.set(value)
		case "display":
			isHidden = strings.HasPrefix(strings.ToLower(value), "none")
		}
	}
	if len(c.open) < maxOpenElements {
		c.open = append(c.open, e)
	}
	return isHidden
}

// noColorRE matches the values that leave the color of the parent element visible.
var noColorRE = regexp.MustCompile(`(?i)^\s*$|transparent|none|inherit|initial|unset|\(`)

// set sets c to the color in a CSS value.
func (c *color) set(value string) {
	if found, ok := findColor(value); ok {
		*c = found
	} else if !noColorRE.MatchString(value) {
		c.lightness = math.NaN()
	}
}

// end closes the innermost element with a name, and all elements in it. Only </table> reaches out of a table.
func (c *styleTracker) end(name string) {
	for i, e := range slices.Backward(c.open) {
		if e.name == name {
			c.open = c.open[:i]
		}
		if e.name == name || e.name == "table" {
			return
		}
	}
}

// readableStyle returns a style that makes the current text readable, or "" if it already is. The style sets both
// colors, so the text is readable even if the browser nests the elements differently.
func (c *styleTracker) readableStyle() string {
	switch e := c.current(); {
	case !(math.Abs(e.text.lightness-e.background.lightness) < minContrast):
		return ""
	case e.background.lightness < 0.5:
		return "color:#fff;background-color:" + e.background.css
	default:
		return "color:" + darkText + ";background-color:" + e.background.css
	}
}
