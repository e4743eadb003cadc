"""Writes seeded, generated templates into the working directory, and prints what Jinja2 makes of them.

Usage: SEED COUNT. The output is a JSON list of [name, template, text], where the text is null if Jinja2 fails.
"""
import json, random, re, sys, warnings
import jinja2

SITE = {
    "name": "R&D <lab> \"Zoë\"", "url": "http://a/b?c=1&d='2'", "empty": "", "digits": " 0117 ", "mac": "00:04:F2:AA:BB:CC",
    "long": "well-known desk phones -- and door-bells of the 2nd-floor reception\n\nsee x-y-zeta's list",
    "count": 117, "ratio": 1.5, "tiny": 1e-07, "enabled": True, "nothing": None, "ports": [5060, 80, 443, 80],
    "codecs": ["g722", "PCMA", "opus", "Ärger", "pcma"], "acl": {"b": "deny", "A": "permit", "10": "x y"},
    "lines": [{"number": 117, "label": "desk", "proxy": "p"}, {"number": 8, "label": "Door"}, {"number": 9, "label": "door"}],
}
# A capital letter in angle brackets stands for an expression: Text, Integer, Real, Boolean, a list of Words, a list of
# Numbers, a Mapping, or Anything. <K> is a small integer. The first list of each kind ends the recursion.
GRAMMAR = {
    "T": (r"""site.name; site.url; site.empty; site.digits; site.mac; site.long; site['name']; 'a,b,,c'; "it's"; '12'; '-3.7';
           '0x1F'; '1_000'; 'FALSE'; 'ab\tc\r\n'; '{{ }}'; '%'; 'hello wORLD-x_y 2nd'; '\\d "q"'; '1e3'""",
          r"""<A> ~ <A>; <T> + <T>; <T> * <K>; <T>[<K>:]; <T>[:<K>]; <T>[<K>:<K>:<K>]; <T>[::-1]; '%s=%s' % (<A>, <A>);
           '%03d' % <I>; '%d' % <R>; '%.2f' % <R>; '%-6s|%x' % (<T>, <I>); (site.empty ~ '[%s]') % <A>; '%(b)s' % site.acl;
           '%s %%'|format(<A>); '{:7}:{:>4}'.format(<T>, <I>); '%(k)9.7s' % {'k': <A>};
           '{0:*^9}{{{n}}}'.format(<T>, n=<A>); <A>|upper; <A>|lower; <T>|title; <T>|capitalize; <A>|trim;
           <T>|trim('a '); <A>|string; <A>|center(9); <T>|replace(<T>, <A>); <T>|replace('a', 'b', count=<K>); <T>|string|reverse;
           <T>|truncate(8); <T>|truncate(<K> + 6, true, '~', 0); <T>|truncate(length=12, leeway=<K>); <T>|wordwrap(<K> + 4);
           site.long|wordwrap(<K> + 9, false); site.long|wordwrap(<K> + 6, break_on_hyphens=false); <T>|indent;
           <T>|indent(<K>, true); <T>|indent('> ', blank=true); <T>|urlencode; <M>|urlencode; <W>|join; <N>|join(<T>);
           site.lines|join(',', attribute='label'); <W>|first; <W>|last; <W>|min; <W>|max(case_sensitive=true); <W>[<K>];
           <I>|filesizeformat; <R>|filesizeformat(true); <T>.upper(); <T>.title(); <T>.strip(); <T>.lstrip(' 0'); <T>.zfill(<K>);
           <T>.rjust(7, '.'); <T>.replace('a', <T>); <T>.removeprefix('a'); <T>.join(<W>); <T> if <A> else <T>; <T> or <T>;
           site.absent|default(<T>); <T>|default('-', true); <T>|d(boolean=true, default_value='x'); site.acl.get(<T>, <T>)"""),
    "I": ("0; 1; 7; -3; 255; 1000; site.count; 0x10",
          """<I> + <I>; <I> - <I>; <I> * <I>; <I> // <I>; <I> % <I>; (<I>) ** 2; -<I>; <A>|int; <T>|int(<I>); <T>|int(base=16);
           <T>|int(0, 0); <I>|abs; <I>|round(-1); <T>|length; <W>|length; <M>|count; <T>|wordcount; <N>|sum; <N>|max; <N>[<K>];
           site.lines|sum(attribute='number'); <T>.find(<T>); <T>.count('a'); <N>.index(<I>); <N>.count(80); <I> and <I>"""),
    "R": ("0.5; 2.5; -1.25; 1e16; 100.0; site.ratio; site.tiny",
          """<I> / <I>; <R> + <I>; <R> * <R>; <R> // <R>; <R> % <R>; <I> % <R>; (<R>) ** 2; <A>|float; <T>|float(<R>); <R>|round;
           <R>|round(<K>); <R>|round(1, 'floor'); <I>|round(0, 'ceil'); <R>|abs"""),
    "B": ("true; False; site.enabled",
          """<A> == <A>; <A> != <A>; <A> < <A>; <A> >= <A>; <I> <= <R>; <T> > <T>; <N> < <N>; <I> < <I> <= <I>;
           <A> == <A> != <A>; <I> > <I> < <A>; <A> in <A>; <T> in <T>; <T> not in <W>; <I> in <N>; <T> in <M>; not <A>;
           <B> and <B>; <B> or <B>; <A> is defined; <A> is none; <A> is string; <A> is number; <A> is mapping; <A> is sequence;
           <A> is iterable; <A> is not boolean; <A> is odd; <I> is even; <I> is divisibleby(<I>); <A> is gt(<A>); <A> is in(<A>);
           <T> is lower; <T>.startswith(<T>); <T>.isdigit()"""),
    "W": ("site.codecs; ['b', 'a', 'B']; []",
          """[<T>, <T>]; <W> + <W>; <W>[<K>:<K>]; <T>.split(); <T>.split(<T>); <T>.rsplit(',', 1); <T>.split(maxsplit=1);
           <T>.splitlines(); <T>|list; <M>|list; <W>|sort; <W>|sort(true, true); <W>|unique|list; <W>|reverse|list;
           <W>|map('upper')|list; <W>|select|list; <W>|reject('in', <T>)|list; <M>.keys()|list; <W>.copy();
           site.lines|sort(attribute='label,number')|map(attribute='label')|list;
           site.lines|map(attribute='proxy', default=<T>)|list"""),
    "N": ("site.ports; [3, 1, 2]",
          """[<I>, <I>]; <N> + <N>; <N> * <K>; <N>[::<K>]; range(<K>, <K>)|list; <N>|sort; <N>|unique|list;
           <N>|select('gt', <A>)|list; <N>|reject('odd')|list; <W>|map('int')|list; <W>|map('length')|list;
           site.lines|selectattr('number', '<', <A>)|map(attribute='number')|list"""),
    "M": ("site.acl; {}; site.lines[0]", "{'k': <A>, 'a': <T>}; {<T>: <I>}; dict(z=<A>, y=1); dict(<M>, b=<I>); dict([(<T>, 1)]); <M>.copy()"),
    "A": ("none; site.nothing; site.absent; absent",
          """<T>; <T>; <T>; <I>; <I>; <R>; <B>; <B>; <W>; <N>; <M>; (<A>, <I>); [<A>, <A>]|sort; [<A>, <A>]|max; <A> if <B>;
           <M>|dictsort; <M>|dictsort(false, 'value'); <M>.items()|list; <N>|batch(2, <I>)|list; <W>|slice(2)|list;
           <T>.partition(':'); site.lines|groupby('label'); <A> + <A>; <I> % <A>"""),
}
GRAMMAR = {kind: [re.split(r";\s+", part) for part in parts] for kind, parts in GRAMMAR.items()}
STATEMENTS = [
    "{{ <A> }}", "{{ <T> }}", "{{ <T> }}", "{{ <I> }} {{ <R> }}", "{{ <B> }}", "{{ <B> }}", "{{ <W> }}", "{{ <N> }}",
    "{{ <A>|e }}", "{{ <T>|e|forceescape }}", "{{ (site.empty ~ <T>)|safe ~ <A> }}", "{{ <A>|tojson }}", "{{ <M>|tojson(indent=2) }}", "<a{{ <M>|xmlattr }}>",
    "{% if <A> %}\n  a\n  {% elif <B> %}\n{ b {%- else +%}\nc{% endif %}\n",
    "{% for item in <W> if <B> %}{{ loop.index }}={{ item }};{% else %}none{% endfor %}",
    "{% for key, item in <M>|dictsort %}\n{{- key }}:{{ item }}{# c\n #}\n{% endfor %}",
    "{% set a = <W>|list %}{% set b = a %}{% set c = a + a %}{% set _ = b.append(<T>) %}{{ a }}{{ c }}{{ a.pop() }}",
    "{% set a = <T>.split(',') %}{% set b = a[:] %}{% set _ = a.insert(<K>, 'x') %}{% set _ = a.sort() %}{{ a }}{{ b }}",
    "{% set a = dict(<M>) %}{% set _ = a.update({<T>: <I>}, k=[]) %}{% set _ = a.k.extend(<N>) %}{{ a }}",
    "{% set (a, b), c = (<I>, <T>), <B> %}{% with d = b, e = a %}{{ c }}{{ d }}{{ e }}{% endwith %}",
    "{% set ns = namespace(n=<I>) %}{% for n in <N> %}{% set ns.n = ns.n + n %}{% endfor %}{{ ns.n }}",
    "{% macro m(a, b=<T>) %}{{ a }}{{ caller(b) }}{% endmacro %}{% call(c) m(*[<I>]) %}[{{ c }}]{% endcall %}",
    "{% filter upper %}{% raw %}{{ a }} {% b {% endraw %}{% set t %}x{{ <I> }}{% endset %}{{ t }}{% endfilter %}",
]


def expand(form, depth):
    def operand(match):
        if match[1] == "K":
            return str(rng.randint(-3, 6))
        ends, forms = GRAMMAR[match[1]]
        if match[1] == "A" and rng.random() < 0.9:
            chosen = rng.choice(forms if depth else forms[:11])
            text = expand(chosen, depth if chosen in forms[:11] else depth - 1)
        else:
            text = expand(rng.choice(forms), depth - 1) if depth and match[1] != "A" and rng.random() < 0.7 else rng.choice(ends)
        # Parentheses that change nothing must not change the result.
        is_plain = re.fullmatch(r"[a-z.]+|'[^']*'", text)
        return text if is_plain and rng.random() < 0.7 else f"({text})"
    return re.sub(r"<([A-Z])>", operand, form)


warnings.simplefilter("ignore")
rng, cases = random.Random(int(sys.argv[1])), []
environments = {
    extension: jinja2.Environment(autoescape=extension == "xml", trim_blocks=True, lstrip_blocks=True,
                                  keep_trailing_newline=True, optimized=False)
    for extension in ["txt", "xml"]
}
with open("site.json", "w") as table:
    json.dump(SITE, table)
for number in range(int(sys.argv[2])):
    extension, template = rng.choice(["txt", "txt", "xml"]), expand(rng.choice(STATEMENTS), rng.randint(1, 3))
    try:
        text = environments[extension].from_string(template).render(site=SITE)
    except jinja2.TemplateSyntaxError:
        raise
    except Exception:
        text = None
    with open(f"{number}.{extension}", "w", encoding="utf-8") as file:
        file.write("#jinja2: strict_undefined: False\n" + template)
    cases.append([f"{number}.{extension}", template, text])
json.dump(cases, sys.stdout)
