{% from "macros.inc" import option %}
<phone name="{{ site.name }}" url="{{ 'http://a/b?c=1&d=2' }}">
  {{ "<raw/>"|safe }} {{ "<once>"|e }} {{ option("a", "<b>") }}
  {% include "footer.inc" %}
</phone>
