package move

var ParseKey = Guard.parseKey
