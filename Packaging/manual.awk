# Corrects a manual page from swift-argument-parser's generate-manual, which copies help texts into mdoc unchanged.

# mandb cannot index a name that contains a space, so the NAME section uses the page's own name, as in holdfast.dlq.list.
/^\.Nm "/ && !command {
    command = $0
    name = substr($0, 6, length($0) - 6)
    gsub(/ /, ".", name)
    $0 = ".Nm " name
}
/^\.Nm$/ && command { $0 = command }
/^\.Nd "/ { $0 = ".Nd " substr($0, 6, length($0) - 6) }

# groff would read a line of text that begins with an apostrophe or a dot as a request, and drop it.
/^'/ || /^\.[^A-Z\\]/ { $0 = "\\&" $0 }

# Headings and paragraph breaks are held back until there is something to follow them, so that none is left dangling.
/^\.Sh / { end_example(); heading = $0; paragraph = 0; next }
/^$/ || /^\.Pp$/ { end_example(); paragraph = 1; next }

heading != "" { print heading; heading = ""; paragraph = 0 }

# Indented lines are examples or tables, which must not be filled.
/^ / {
    if (!example) print ".Bd -literal"
    example = 1
    paragraph = 0
    print
    next
}

{
    if (end_example()) paragraph = 1
    if (paragraph && !/^\.(It|El|Bl)/) print ".Pp"
    paragraph = 0
    print
}

END { end_example() }

function end_example() {
    if (!example) return 0
    print ".Ed"
    example = 0
    return 1
}
