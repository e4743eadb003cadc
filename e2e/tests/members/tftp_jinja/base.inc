# {% block title %}base{% endblock +%}
{% block codecs %}
codec=pcma
{% endblock %}
{% include "footer.inc" %}
{% include "absent.inc" ignore missing %}
